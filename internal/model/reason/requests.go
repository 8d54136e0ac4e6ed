package reason

import (
	"fmt"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Requests returns a text that compares the web requests of two revisions. c is nil if no ingress
// node has reported any.
func Requests(c *warrenv1.RequestComparison) string {
	if c.GetNewRequests() == 0 {
		return "too few requests to compare the revisions"
	}
	numbers := fmt.Sprintf("new: %d of %d requests failed; old: %d of %d", c.GetNewFailed(), c.GetNewRequests(), c.GetOldFailed(), c.GetOldRequests())
	if c.GetEarlier() {
		numbers += " in the minutes before"
	}
	switch c.GetVerdict() {
	case warrenv1.RequestVerdict_REQUEST_VERDICT_TOO_FEW, warrenv1.RequestVerdict_REQUEST_VERDICT_SUSPECT:
		return "too few requests to compare the revisions (" + numbers + ")"
	case warrenv1.RequestVerdict_REQUEST_VERDICT_FEW_CLIENTS:
		return numbers + "; ignored, because nearly all failures come from one or two clients: " +
			"if these are load balancers, add them with `warrenctl cluster update --trusted-proxies`"
	case warrenv1.RequestVerdict_REQUEST_VERDICT_OLD_FAILING:
		return numbers + "; ignored, because the old revision had begun to fail, too"
	}
	return numbers
}
