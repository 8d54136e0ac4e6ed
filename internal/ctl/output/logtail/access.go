package logtail

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"
	"time"
)

// combined converts a line of an access log from JSON to the combined log format, which Apache
// defined (https://httpd.apache.org/docs/2.4/logs.html#combined) and many programs read. It returns
// other lines unchanged.
func combined(line []byte) []byte {
	var r struct {
		Time      time.Time `json:"time"`
		Client    string    `json:"client"`
		Method    string    `json:"method"`
		URI       string    `json:"uri"`
		Protocol  string    `json:"protocol"`
		Status    int       `json:"status"`
		Sent      int64     `json:"sent_bytes"`
		Referrer  string    `json:"referrer"`
		UserAgent string    `json:"user_agent"`
	}
	if err := json.Unmarshal(line, &r); err != nil || r.Method == "" {
		return line
	}
	sent := "-"
	if r.Sent > 0 {
		sent = strconv.FormatInt(r.Sent, 10)
	}
	return fmt.Appendf(nil, "%s - - [%s] %s %d %s %s %s", cmp.Or(r.Client, "-"), r.Time.Format("02/Jan/2006:15:04:05 -0700"),
		strconv.Quote(r.Method+" "+r.URI+" "+r.Protocol), r.Status, sent, strconv.Quote(cmp.Or(r.Referrer, "-")), strconv.Quote(cmp.Or(r.UserAgent, "-")))
}
