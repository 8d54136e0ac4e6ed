package dockerapi

import (
	"context"
	"net/http"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Warren's API checks the rights of callers. This file contains what that API cannot decide: what a
// task sees with `docker-socket: read`, and who may make the requests that become no call.

type limitedKey struct{}

// isLimited reports whether the caller is a task with `docker-socket: read`. Such a task sees the
// containers of its own node as with Docker. Of the rest of the cluster it sees which services run where,
// but no values that usually contain passwords, and no output of programs.
func isLimited(ctx context.Context) bool { return ctx.Value(limitedKey{}) != nil }

// hidesNode reports whether the containers of a node, with their logs and events, are hidden from the
// caller.
func hidesNode(ctx context.Context, node string) bool { return isLimited(ctx) && node != nodeOf(ctx) }

// onOtherNode continues the errors for containers that hidesNode hides.
const onOtherNode = "is on another node: this needs `docker-socket: read-all`"

// hideValues removes the values of environment variables, log options and volume options from a template.
// Their names stay. It does not change the maps and lists that the template shares with Warren's spec.
func hideValues(t *swarm.TaskSpec) {
	c := t.ContainerSpec
	env := make([]string, len(c.Env))
	for i, variable := range c.Env {
		name, _, _ := strings.Cut(variable, "=")
		env[i] = name + "="
	}
	c.Env = env
	for _, m := range c.Mounts {
		if m.VolumeOptions != nil && m.VolumeOptions.DriverConfig != nil {
			m.VolumeOptions.DriverConfig.Options = withoutValues(m.VolumeOptions.DriverConfig.Options)
		}
	}
	if t.LogDriver != nil {
		t.LogDriver.Options = withoutValues(t.LogDriver.Options)
	}
}

func withoutValues(options map[string]string) map[string]string {
	names := make(map[string]string, len(options))
	for name := range options {
		names[name] = ""
	}
	return names
}

// hideMessages removes the texts from the status of a task. They can quote the output of its health
// check and of its steps of pre_start.
func hideMessages(ctx context.Context, t swarm.Task) swarm.Task {
	if hidesNode(ctx, t.NodeID) {
		t.Status.Message, t.Status.Err = string(t.Status.State), ""
	}
	return t
}

func onlyReads(r *http.Request) bool {
	return r.Method == http.MethodGet || r.Method == http.MethodHead
}

// refuse writes a request to the audit log, and returns its error. The log contains no query, which
// may have passwords.
func (h *Handler) refuse(r *http.Request, why string) error {
	err := problem(http.StatusForbidden, "%s", why)
	h.refused(r.Context(), r.Method+" "+r.URL.Path, err)
	return err
}

// needs returns an error unless the caller's role may make a call of Warren's API. It is for requests
// that belong to such a call, but do not make it.
func (h *Handler) needs(r *http.Request, procedure string) error {
	who := caller.From(r.Context())
	if err := h.rules.Check(who, procedure); err == nil || who.Role == warrenv1.Role_ROLE_ANONYMOUS {
		return err
	}
	return h.refuse(r, who.String()+" may not "+r.Method+" "+r.URL.Path+": this needs the role operator")
}
