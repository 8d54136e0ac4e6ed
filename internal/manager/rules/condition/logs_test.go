package condition_test

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestLogReceiverDegradesService(t *testing.T) {
	const problem = "cannot send the output to its receiver: the receiver answers with 400 Bad Request"
	j := judge(t, statetest.Replicated("web", 1), web("a", 1, func(t *warrenv1.Task) { t.Status.LogError = problem }))
	got := j.OfService(j.Service("web"), nil)
	if got.GetState() != condition.Degraded || got.GetReason() != "web.1: "+problem || !strings.Contains(got.GetRemedy(), "--log-opt") {
		t.Errorf("got %v, want a degraded service", got)
	}
}
