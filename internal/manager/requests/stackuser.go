package requests

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackUser is a caller who may only use some stacks. Its methods check what the caller asks for,
// and what a request would change.
type StackUser struct {
	name   string
	stacks []string
}

// StackUserOf returns the caller as a user of some stacks. Call it only if pki.IsStackUser is true
// for the caller's role.
func StackUserOf(s state.Snapshot, who caller.Caller) StackUser {
	return StackUser{who.Name, scope.StacksOf(s, who.Name)}
}

// has reports whether the user may use an object with these labels.
func (u StackUser) has(spec interface{ GetLabels() map[string]string }) bool {
	return InOneOf(spec, u.stacks)
}

func (u StackUser) refuse(format string, args ...any) error {
	kind := "stack"
	if len(u.stacks) > 1 {
		kind = "stacks"
	}
	if len(u.stacks) == 0 {
		return refusal.Errorf(refusal.Forbidden, "the stack of user %s is a copy that is not shared: ask an operator for `stack copy --share`", u.name)
	}
	return refusal.Errorf(refusal.Forbidden, "user %s may only use %s %s, %s", u.name, kind, strings.Join(u.stacks, ", "), fmt.Sprintf(format, args...))
}

// CheckRequest returns an error if a request is about an object that does not belong to the user's
// stacks. The error does not reveal whether the object exists. A message of a stream without such
// an object is accepted.
func (u StackUser) CheckRequest(s state.Snapshot, message any) error {
	switch r := message.(type) {
	case *warrenv1.ListNewerImagesRequest: // without names, the handler leaves out other services
		for _, ref := range r.GetServices() {
			if err := u.checkService(s, ref); err != nil {
				return err
			}
		}
		return nil
	case *warrenv1.GetVersionRequest, *warrenv1.RenewRequest, *warrenv1.GetInternalCARequest,
		*warrenv1.DryRunRequest: // the planned request is checked too
		return nil
	case *warrenv1.ListStacksRequest, *warrenv1.ListServicesRequest, *warrenv1.ListSchedulesRequest,
		*warrenv1.ListSecretsRequest, *warrenv1.ListVolumesRequest, *warrenv1.ListNetworksRequest,
		*warrenv1.ListAlertsRequest, *warrenv1.WatchEventsRequest, *warrenv1.WatchOverviewRequest,
		*warrenv1.ListHistoryRequest, *warrenv1.GetFiguresRequest,
		*warrenv1.ListImagesRequest, *warrenv1.GetImageRequest: // the handlers apply the caller's scope
		return nil
	case *warrenv1.ListTasksRequest:
		return u.checkFilter(s, r.GetService())
	case *warrenv1.ListRoutesRequest:
		return u.checkFilter(s, r.GetService())
	case *warrenv1.WatchUsageRequest:
		if r.GetMachinesOnly() {
			return u.refuse("and may not see the usage of nodes: %s; `warrenctl top` shows the tasks", needsViewer)
		}
		return u.checkFilter(s, r.GetService())
	case *warrenv1.GetVolumeRequest:
		return u.checkVolume(s, r.GetName())
	case *warrenv1.GetNetworkRequest:
		if !u.has(s.Network(r.GetRef()).GetSpec()) {
			return u.refuse("and not network %s", r.GetRef())
		}
		return nil
	case *warrenv1.DeployStackRequest:
		return u.checkStack(r.GetName())
	case *warrenv1.RollBackStackRequest:
		return u.checkStack(r.GetName())
	case *warrenv1.DeleteStackRequest:
		return u.checkStack(r.GetName())
	case *warrenv1.GetStackRequest:
		return u.checkStack(r.GetName())
	case *warrenv1.ListStackDeploysRequest:
		return u.checkStack(r.GetName())
	case *warrenv1.WatchStackRequest:
		return u.checkStack(r.GetName())
	case *warrenv1.DryRunStackBackupRequest, *warrenv1.BackUpStackRequest, *warrenv1.ListStackBackupsRequest,
		*warrenv1.SyncStackRequest, *warrenv1.PauseFollowingRequest, *warrenv1.GetStackKeysRequest,
		*warrenv1.RestoreStackRequest, *warrenv1.CopyFromBackupRequest, *warrenv1.CopyStackRequest: // CheckBackupSource refuses other sources
		return u.checkStack(r.(interface{ GetStack() string }).GetStack())
	case *warrenv1.UploadStackValueRequest:
		return u.checkUpload(s, r)
	case *warrenv1.GetSecretRequest:
		return u.checkSecret(s, r.GetKind(), r.GetName())
	case *warrenv1.UpdateSecretRequest:
		return u.checkSecret(s, r.GetKind(), r.GetName())
	case *warrenv1.ReadConfigRequest:
		return u.checkSecret(s, warrenv1.SecretKind_SECRET_KIND_CONFIG, r.GetName())
	case *warrenv1.GetScheduleRequest:
		return u.checkSchedule(s, r.GetName())
	case *warrenv1.UpdateScheduleRequest:
		return u.checkSchedule(s, r.GetSpec().GetName())
	case *warrenv1.RunScheduleRequest:
		return u.checkSchedule(s, r.GetName())
	case *warrenv1.StreamLogsRequest:
		if r.GetTask() != "" {
			return u.checkTask(s, r.GetTask())
		}
		return u.checkServiceOrRemoved(s, r.GetService())
	case *warrenv1.ExplainRequest:
		if r.GetObject() == warrenv1.EventObject_EVENT_OBJECT_UNSPECIFIED {
			r.Object = u.kindOf(s, r.GetRef())
		}
		if r.GetObject() == warrenv1.EventObject_EVENT_OBJECT_SERVICE {
			return u.checkServiceOrRemoved(s, r.GetRef())
		}
		return u.checkObject(s, r.GetObject(), r.GetRef())
	case *warrenv1.GetTaskRequest:
		return u.checkTask(s, r.GetRef())
	case *warrenv1.CopyFromTaskRequest:
		return u.checkEntry(s, r.GetTask())
	case *warrenv1.ExecTaskRequest:
		return u.checkStart(s, r.GetStart())
	case *warrenv1.AttachTaskRequest:
		return u.checkStart(s, r.GetStart())
	case *warrenv1.CopyToTaskRequest:
		return u.checkStart(s, r.GetStart())
	case *warrenv1.ForwardPortRequest:
		return u.checkStart(s, r.GetStart())
	case *warrenv1.ResolveImageRequest: // the handler calls CheckRegistry, unless the image was pushed
		return nil
	case *warrenv1.DeleteImageRequest:
		return u.checkImage(r.GetName())
	case *warrenv1.UploadBlobRequest: // the later messages do not name the image
		if r.GetStart() == nil {
			return nil
		}
		return u.checkImage(r.GetStart().GetRepository())
	case interface{ GetRepository() string }: // all other requests about pushed images
		return u.checkImage(r.GetRepository())
	case interface{ GetRef() string }: // all other requests about services
		return u.checkService(s, r.GetRef())
	}
	return u.refuse("and not this request")
}

func (u StackUser) checkStack(name string) error {
	if slices.Contains(u.stacks, name) {
		return nil
	}
	return u.refuse("and not stack %s", name)
}

func (u StackUser) checkService(s state.Snapshot, ref string) error {
	if service, err := FindService(s, ref); err == nil && u.has(service.GetSpec()) {
		return nil
	}
	return u.refuse("and not service %s: no service there has this name", ref)
}

// checkFilter is for lists that a request can limit to one service. Without a service, the handler
// applies the caller's scope.
func (u StackUser) checkFilter(s state.Snapshot, service string) error {
	if service == "" {
		return nil
	}
	return u.checkService(s, service)
}

// checkServiceOrRemoved also accepts a name that no service has: the handler then calls FindRemoved,
// which checks the removed services.
func (u StackUser) checkServiceOrRemoved(s state.Snapshot, ref string) error {
	_, err := FindService(s, ref)
	if refused, is := errors.AsType[*refusal.Error](err); is && refused.Kind == refusal.Missing {
		return nil
	}
	return u.checkService(s, ref)
}

func (u StackUser) checkVolume(s state.Snapshot, name string) error {
	if u.has(s.VolumeByName(name).GetSpec()) {
		return nil
	}
	return u.refuse("and not volume %s", name)
}

func (u StackUser) checkTask(s state.Snapshot, ref string) error {
	if task, err := FindTask(s, ref); err == nil && u.has(s.Service(task.GetServiceId()).GetSpec()) {
		return nil
	}
	return u.refuse("and not task %s", ref)
}

func (u StackUser) checkSchedule(s state.Snapshot, name string) error {
	if u.has(s.Schedule(name).GetSpec()) {
		return nil
	}
	return u.refuse("and not schedule %s", name)
}

func (u StackUser) checkSecret(s state.Snapshot, kind warrenv1.SecretKind, name string) error {
	if u.has(s.Secret(specs.SecretID(kind, name)).GetSpec()) {
		return nil
	}
	return u.refuse("and not %s %s", specs.SecretKindName(kind), name)
}

func (u StackUser) checkObject(s state.Snapshot, kind warrenv1.EventObject, ref string) error {
	switch kind {
	case warrenv1.EventObject_EVENT_OBJECT_SERVICE:
		return u.checkService(s, ref)
	case warrenv1.EventObject_EVENT_OBJECT_TASK:
		return u.checkTask(s, ref)
	case warrenv1.EventObject_EVENT_OBJECT_SCHEDULE:
		return u.checkSchedule(s, ref)
	case warrenv1.EventObject_EVENT_OBJECT_STACK:
		return u.checkStack(ref)
	case warrenv1.EventObject_EVENT_OBJECT_VOLUME:
		return u.checkVolume(s, ref)
	}
	return u.refuse("and may not ask about nodes, managers and addresses: %s; "+
		"`warrenctl why stack NAME` shows how they affect a stack", needsViewer)
}

const needsViewer = "this needs the role viewer for the whole cluster"

// kindOf returns the kind of object that the user means with a name. It searches in the same order as
// Explain, but skips the objects of other stacks. So the answer does not show whether they exist.
func (u StackUser) kindOf(s state.Snapshot, ref string) warrenv1.EventObject {
	for _, kind := range []warrenv1.EventObject{
		warrenv1.EventObject_EVENT_OBJECT_SERVICE, warrenv1.EventObject_EVENT_OBJECT_TASK,
		warrenv1.EventObject_EVENT_OBJECT_SCHEDULE, warrenv1.EventObject_EVENT_OBJECT_STACK,
		warrenv1.EventObject_EVENT_OBJECT_VOLUME,
	} {
		removedStack := kind == warrenv1.EventObject_EVENT_OBJECT_STACK && s.Stack(ref) == nil
		if !removedStack && u.checkObject(s, kind, ref) == nil {
			return kind
		}
	}
	if _, err := FindNode(s, ref); err == nil {
		return warrenv1.EventObject_EVENT_OBJECT_NODE
	}
	return warrenv1.EventObject_EVENT_OBJECT_SERVICE
}

// checkStart checks the first message of a stream to a task. The later messages do not name the
// task.
func (u StackUser) checkStart(s state.Snapshot, start interface{ GetTask() string }) error {
	if start.GetTask() == "" {
		return nil
	}
	return u.checkEntry(s, start.GetTask())
}

// checkEntry is for requests that accept the name of a service instead of a task.
func (u StackUser) checkEntry(s state.Snapshot, ref string) error {
	if service, _, err := FindServiceOrTask(s, ref); err == nil && u.has(service.GetSpec()) {
		return nil
	}
	return u.refuse("and not task %s", ref)
}

// checkChanges returns an error if a request would change something outside the user's stacks, or
// let a program of these stacks use something outside them. `before` and `after` are the states
// around the changes.
func (u StackUser) checkChanges(before, after state.Snapshot, changes []state.Change) error {
	for _, c := range changes {
		if c.Before != nil && !u.owns(before, c.Before) || c.After != nil && !u.owns(after, c.After) {
			if sameContent(c.Before, c.After) || u.renews(c) || u.deletesOwnToken(c) {
				continue // the request only depends on the object, or changes the user's own part of it
			}
			return u.refuse("and this would move an object to another stack, or change one there, such as a service that uses the same secret: " +
				"ask an operator of the whole cluster")
		}
	}
	return u.checkReach(before, after, changes)
}

// deletesOwnToken reports whether a change only deletes the Git token of one of the user's stacks.
func (u StackUser) deletesOwnToken(c state.Change) bool {
	before, is := c.Before.(*statev1.Authority)
	after, _ := c.After.(*statev1.Authority)
	if !is || after == nil {
		return false
	}
	expected := proto.CloneOf(before)
	maps.DeleteFunc(expected.GetSealedGitTokens(), func(stack string, _ []byte) bool {
		return u.checkStack(stack) == nil && after.GetSealedGitTokens()[stack] == nil
	})
	return sameContent(expected, after)
}

// programs returns the services, schedules and volumes of the user's stacks.
func (u StackUser) programs(s state.Snapshot) (programs []state.Object) {
	for o := range s.Services() {
		programs = append(programs, o)
	}
	for o := range s.Schedules() {
		programs = append(programs, o)
	}
	for o := range s.Volumes() {
		programs = append(programs, o)
	}
	return slices.DeleteFunc(programs, func(o state.Object) bool { return !u.owns(s, o) })
}

// sameContent reports whether two versions of an object differ only in their metadata.
func sameContent(before, after state.Object) bool {
	if before == nil || after == nil {
		return false
	}
	b, a := proto.Clone(before).(state.Object), proto.Clone(after).(state.Object)
	proto.Reset(b.GetMeta())
	proto.Reset(a.GetMeta())
	return proto.Equal(b, a)
}

// renews reports whether a change only records the user's renewed certificate.
func (u StackUser) renews(c state.Change) bool {
	before, _ := c.Before.(*warrenv1.User)
	after, _ := c.After.(*warrenv1.User)
	if before == nil || after == nil || before.GetMeta().GetId() != u.name {
		return false
	}
	before = proto.CloneOf(before)
	before.CertificateExpiresAt = after.GetCertificateExpiresAt()
	return sameContent(before, after)
}

// owns reports whether an object belongs to the user's stacks. `s` is the state that contains it.
func (u StackUser) owns(s state.Snapshot, o state.Object) bool {
	switch o := o.(type) {
	case *warrenv1.Stack:
		return u.checkStack(o.GetMeta().GetId()) == nil
	case *warrenv1.Folder:
		return u.checkStack(o.GetStack()) == nil
	case *warrenv1.StackDeploy:
		return u.checkStack(o.GetStack()) == nil
	case *warrenv1.Service:
		return u.has(o.GetSpec())
	case *warrenv1.Schedule:
		return u.has(o.GetSpec())
	case *warrenv1.Image:
		return u.OwnsImage(o)
	case *warrenv1.Network:
		return u.has(o.GetSpec())
	case *warrenv1.Volume:
		return u.has(o.GetSpec())
	case *warrenv1.Secret:
		return u.has(o.GetSpec())
	case interface{ GetServiceId() string }: // revisions and tasks
		return u.has(s.Service(o.GetServiceId()).GetSpec())
	case *warrenv1.VolumeCopy:
		return u.has(s.Volume(o.GetVolumeId()).GetSpec())
	case *warrenv1.Mirror:
		return u.has(s.Volume(o.GetMeta().GetId()).GetSpec())
	}
	if id := state.KeyOf(o).ID; strings.Count(id, "/") == 2 { // the value of a secret; an uploaded value can belong to a new secret
		secret := s.Secret(id[:strings.LastIndexByte(id, '/')])
		return secret == nil || u.has(secret.GetSpec())
	}
	return false
}

// HideHolder removes the name of another stack's service from the error of a stack's user, if the error
// says that a port or a route belongs to this service. It returns other errors unchanged.
func HideHolder(ctx context.Context, s state.Snapshot, err error) error {
	who := caller.From(ctx)
	told, is := errors.AsType[*refusal.Error](err)
	if !is || told.Taken == nil || told.Taken.Holder == nil || !pki.IsStackUser(who.Role) {
		return err
	}
	holder := told.Taken.Holder.GetSpec()
	if StackUserOf(s, who).has(holder) {
		return err
	}
	conflict := strings.Replace(told.Taken.Conflict, "service "+holder.GetName(), "a service outside your stacks", 1)
	return refusal.Errorf(refusal.Exists, "%s: %s", conflict, told.Taken.Instead)
}
