package drbd

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/mirrordaemon/host"
)

func TestAttachInvalidatesOnlyInconsistentCopies(t *testing.T) {
	for _, test := range []struct{ state, failing, want string }{
		{"Inconsistent\n", "", "apply-al dstate invalidate attach"},
		{"Inconsistent/DUnknown\n", "", "apply-al dstate invalidate attach"},
		{"Consistent\n", "", "apply-al dstate attach"},
		{"Outdated\n", "", "apply-al dstate attach"},
		{"UpToDate\n", "", "apply-al dstate attach"},
		{"Inconsistent\n", "dstate", "apply-al dstate"},
		{"Inconsistent\n", "invalidate", "apply-al dstate invalidate"},
	} {
		var ran []string
		exec := func(_ context.Context, _ *os.File, program string, args ...string) (string, error) {
			command := args[0]
			if program == "drbdmeta" {
				command = args[len(args)-1]
			}
			if ran = append(ran, command); command == test.failing {
				return "", errors.New("input/output error")
			}
			return test.state, nil
		}
		err := Resource{Host: host.Host{Exec: exec}}.Attach(t.Context(), "data", "metadata", Pace{}, 0)
		if got := strings.Join(ran, " "); got != test.want || (err != nil) != (test.failing != "") {
			t.Errorf("%+q: Attach ran %q, and returned %v", test, got, err)
		}
	}
}
