package history

import (
	"cmp"
	"path"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Called records a line of the audit log, except for the usual calls of agents and managers.
func (h *History) Called(who caller.Caller, fields map[string]string) {
	failed := fields["outcome"] != "ok" && fields["outcome"] != "started"
	s := h.Store.Snapshot()
	if !pki.IsUser(who.Role) && !failed || s.Cluster() == nil {
		return
	}
	for key, value := range fields {
		fields[key] = strings.ToValidUTF8(value, "?")
	}
	if fields["command"] != "" { // only admins read calls
		fields["command"] = h.hideSecrets(s, s.Secrets(warrenv1.SecretKind_SECRET_KIND_SECRET), fields["command"])
	}
	e := &warrenv1.HistoryEntry{Time: timestamppb.Now(), Kind: warrenv1.HistoryKind_HISTORY_KIND_CALL, By: fields["name"], Call: fields}
	object := fields["object"]
	name, _, _ := strings.Cut(object, ".") // of a task
	if service := cmp.Or(s.Service(object), s.Service(s.Task(object).GetServiceId()), s.ServiceByName(name)); s.Stack(object) != nil {
		e.Stack = object
	} else if service != nil {
		e.Stack, e.Service = scope.StackOf(service.GetSpec()), nameOf(service.GetSpec())
		object = service.GetSpec().GetName()
	}
	if fields["error"] != "" {
		fields["error"] = h.withoutSecrets(s, e, fields["error"])
	}
	access := cmp.Or(fields["command"], fields["path"], fields["port"])
	e.Text = "call " + path.Base(fields["rpc"]) + texts.WithPrefix(" ", object) + texts.WithPrefix(": ", access)
	// Changes have their own entries. A command in a container has one at its start.
	e.Failure = fields["outcome"] == connect.CodePermissionDenied.String() || fields["outcome"] == connect.CodeUnauthenticated.String()
	e.Routine = !e.GetFailure() && fields["outcome"] != "started" && fields["path"] == ""
	table := historydb.Changes
	if failed {
		e.Text, table = e.GetText()+" failed: "+fields["error"], historydb.Events
	} else if who.Task != "" { // a tool in a container may call every second
		table = historydb.Events
	}
	h.add(historydb.Entry{HistoryEntry: e, Table: table}, "call "+fields["role"])
}
