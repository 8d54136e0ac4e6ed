package serviceops

import (
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// checkHealth checks a health check against the rules that cannot be written in the .proto files.
// `before` is the stored health check, or nil.
func checkHealth(before, h *warrenv1.HealthCheck) []reason.Problem {
	var broken []reason.Problem
	if h.GetDisabled() && h.GetProbe() != nil {
		broken = append(broken, reason.NewProblem("health.disabled", "a disabled health check cannot have a probe: remove one of the two", inHealth("disabled")...))
	}
	if h.GetHttp() != nil {
		broken = append(broken, checkHTTP(before.GetHttp(), h.GetHttp())...)
	}
	if h.GetExec() != nil {
		broken = append(broken, checkExec(h.GetExec())...)
	}
	return broken
}

// checkHTTP checks the request and the expected response of an HTTP probe.
func checkHTTP(before, p *warrenv1.HttpProbe) []reason.Problem {
	var broken []reason.Problem
	for part := range strings.SplitSeq(p.GetStatus(), ",") {
		// HTTP status codes have three digits, so they can be compared as text.
		if low, high, ranges := strings.Cut(part, "-"); ranges && low > high {
			broken = append(broken, reason.NewProblem("health.status", fmt.Sprintf("the range %s is empty: write %s-%s", part, high, low), inHealth("http", "status")...))
		}
	}
	if _, err := inputlimit.Regexp(p.GetBody()); err != nil && p.GetBody() != before.GetBody() {
		broken = append(broken, reason.NewProblem("health.body", fmt.Sprintf("%v: write a regular expression in RE2 syntax, such as ^ok$", err), inHealth("http", "body")...))
	}
	if !p.GetTls() && p.GetTlsSkipVerify() {
		broken = append(broken, reason.NewProblem("health.tls", "needs TLS: set tls, or remove this field", inHealth("http", "tls_skip_verify")...))
	}
	if !p.GetTls() && p.GetServerName() != "" {
		broken = append(broken, reason.NewProblem("health.tls", "needs TLS: set tls, or remove this field", inHealth("http", "server_name")...))
	}
	return broken
}

// checkExec checks the program that an exec probe runs.
func checkExec(p *warrenv1.ExecProbe) []reason.Problem {
	var broken []reason.Problem
	if len(p.GetCommand()) > 0 && strings.TrimSpace(p.GetCommand()[0]) == "" {
		broken = append(broken, reason.NewProblem("health.command", "must not be empty: name the program to run", inHealth("exec", fmt.Sprintf("command[%d]", 0))...))
	}
	if p.GetShell() && len(p.GetCommand()) > 1 {
		broken = append(broken, reason.NewProblem("health.command", "with shell, the command must be a single string: join its parts, or remove shell", inHealth("exec", fmt.Sprintf("command[%d]", 1))...))
	}
	for i, text := range p.GetCommand() {
		if strings.IndexByte(text, 0) >= 0 {
			broken = append(broken, reason.NewProblem("zero_byte", "must not contain a zero byte", inHealth("exec", fmt.Sprintf("command[%d]", i))...))
		}
	}
	return broken
}

// inHealth returns the path of a health check's field in a request.
func inHealth(path ...string) []string {
	return append([]string{"spec", "task", "health"}, path...)
}
