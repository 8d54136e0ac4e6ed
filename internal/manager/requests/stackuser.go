package requests

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackUser is a caller who may only use some stacks. Its methods check what the caller asks for,
// what the answer contains, and what a request would change.
type StackUser struct {
	name   string
	stacks []string
}

// StackUserOf returns the caller as a user of some stacks. Call it only if pki.IsStackUser is true
// for the caller's role.
func StackUserOf(s state.Snapshot, who caller.Caller) StackUser {
	return StackUser{who.Name, s.User(who.Name).GetStacks()}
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
	case *warrenv1.GetVersionRequest, *warrenv1.RenewRequest, *warrenv1.DryRunRequest, // the planned request is checked too
		*warrenv1.ListStacksRequest, *warrenv1.ListServicesRequest, *warrenv1.ListSchedulesRequest, *warrenv1.ListSecretsRequest: // see OwnPart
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
	case *warrenv1.ListTasksRequest:
		if r.GetService() == "" {
			return nil // see OwnPart
		}
		return u.checkService(s, r.GetService())
	case *warrenv1.StreamLogsRequest:
		if r.GetTask() != "" {
			return u.checkTask(s, r.GetTask())
		}
		if service, _ := FindService(s, r.GetService()); service == nil {
			return nil // FindRemoved checks the removed services with this name
		}
		return u.checkService(s, r.GetService())
	case *warrenv1.ExplainRequest:
		ownStack := s.Stack(r.GetRef()) != nil && u.checkStack(r.GetRef()) == nil
		if ownStack && r.GetObject() == warrenv1.EventObject_EVENT_OBJECT_UNSPECIFIED && u.checkObject(s, r.GetObject(), r.GetRef()) != nil {
			r.Object = warrenv1.EventObject_EVENT_OBJECT_STACK // an object that the user cannot see has the same name
		}
		if slices.Contains(ExplainedWhenRemoved, r.GetObject()) && !exists(s, r.GetRef()) {
			return nil // FindRemoved checks the removed services with this name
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
	case *warrenv1.ListImagesRequest, *warrenv1.GetImageRequest: // see OwnPart; GetImage hides those of other stacks
		return nil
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
	case warrenv1.EventObject_EVENT_OBJECT_UNSPECIFIED:
		// Explain takes the first of these objects that exists.
		if _, err := FindService(s, ref); err == nil {
			return u.checkService(s, ref)
		}
		if _, err := FindTask(s, ref); err == nil {
			return u.checkTask(s, ref)
		}
		if _, err := FindNode(s, ref); err != nil && s.Schedule(ref) == nil && s.Stack(ref) != nil {
			return u.checkStack(ref)
		} else if err != nil && (s.Schedule(ref) != nil || s.VolumeByName(ref) == nil) {
			return u.checkSchedule(s, ref)
		}
	}
	return u.refuse("and may not ask about nodes, managers, volumes and addresses: `warrenctl why stack NAME` shows how they affect a stack")
}

// exists reports whether an object that can be explained has this name or id, or an id that starts so.
func exists(s state.Snapshot, ref string) bool {
	_, service := FindService(s, ref)
	_, task := FindTask(s, ref)
	_, node := FindNode(s, ref)
	named := s.Schedule(ref) != nil || s.Stack(ref) != nil || s.VolumeByName(ref) != nil
	return named || slices.ContainsFunc([]error{service, task, node}, func(err error) bool {
		var refused *refusal.Error
		return !errors.As(err, &refused) || refused.Kind != refusal.Missing
	})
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

// OwnPart removes everything from the answer to a list request that does not belong to the user's
// stacks.
func (u StackUser) OwnPart(s state.Snapshot, answer any) {
	switch a := answer.(type) {
	case *warrenv1.ListStacksResponse:
		a.Stacks = slices.DeleteFunc(a.GetStacks(), func(e *warrenv1.StackEntry) bool { return u.checkStack(e.GetStack().GetMeta().GetId()) != nil })
	case *warrenv1.ListServicesResponse:
		a.Services = slices.DeleteFunc(a.GetServices(), func(e *warrenv1.ServiceEntry) bool { return !u.has(e.GetService().GetSpec()) })
	case *warrenv1.ListTasksResponse:
		a.Tasks = slices.DeleteFunc(a.GetTasks(), func(e *warrenv1.TaskEntry) bool { return !u.has(s.Service(e.GetTask().GetServiceId()).GetSpec()) })
	case *warrenv1.ListSchedulesResponse:
		a.Schedules = slices.DeleteFunc(a.GetSchedules(), func(e *warrenv1.Schedule) bool { return !u.has(e.GetSpec()) })
	case *warrenv1.ListImagesResponse:
		u.ownImages(s, a)
	case *warrenv1.GetImageResponse:
		u.ownImageEntry(s, a.GetEntry())
	case *warrenv1.ListSecretsResponse:
		a.Secrets = slices.DeleteFunc(a.GetSecrets(), func(e *warrenv1.SecretEntry) bool { return !u.has(e.GetSecret().GetSpec()) })
	}
}

// checkChanges returns an error if a request would change something outside the user's stacks, or
// let a program of these stacks use something outside them. `before` and `after` are the states
// around the changes.
func (u StackUser) checkChanges(before, after state.Snapshot, changes []state.Change) error {
	for _, c := range changes {
		if c.Before != nil && !u.owns(before, c.Before) || c.After != nil && !u.owns(after, c.After) {
			if sameContent(c.Before, c.After) || u.renews(c) {
				continue // the request only depends on the object, or renews the user's certificate
			}
			return u.refuse("and this would move an object to another stack, or change one there, such as a service that uses the same secret: " +
				"ask an operator of the whole cluster")
		}
	}
	return u.checkReach(before, after, changes)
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
