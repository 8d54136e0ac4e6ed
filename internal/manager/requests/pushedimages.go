package requests

import (
	"context"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

type chosenImagesKey struct{}

// WithChosenImages returns a context for a request whose user has written the digests of these images:
// see CreateServiceRequest.chosen_images.
func WithChosenImages(ctx context.Context, images []string) context.Context {
	return context.WithValue(ctx, chosenImagesKey{}, images)
}

// checkPushedImages returns an error if a request gives a program a pushed image of a user with fewer
// rights, or gives more rights to a program with such an image. `before` and `after` are the states
// around the changes.
func checkPushedImages(ctx context.Context, before, after state.Snapshot, changes []state.Change) error {
	if !after.HasImages() {
		return nil
	}
	chosen, _ := ctx.Value(chosenImagesKey{}).([]string)
	for _, c := range changes {
		var what string
		var now programImages
		var earlier []programImages
		switch o := c.After.(type) {
		case *warrenv1.Service:
			id := o.GetMeta().GetId()
			what, now = "service "+o.GetSpec().GetName(), imagesOfRevision(o, after.Revision(id, o.GetRevision()))
			for r := range before.Revisions(id) { // a rollback may return to each of them
				earlier = append(earlier, imagesOfRevision(o, r))
			}
		case *warrenv1.Schedule:
			was, _ := c.Before.(*warrenv1.Schedule)
			what, now, earlier = "schedule "+o.GetSpec().GetName(), imagesOfSchedule(o), []programImages{imagesOfSchedule(was)}
		}
		if err := now.check(after, what, chosen, earlier); err != nil {
			return err
		}
	}
	return nil
}

// programImages is a program with its images. Their names contain the digests that are known.
type programImages struct {
	admission.Program
	images []string
}

func imagesOfRevision(service *warrenv1.Service, r *warrenv1.Revision) programImages {
	return programImages{admission.ProgramOf(service, r), specs.RevisionImages(r)}
}

func imagesOfSchedule(schedule *warrenv1.Schedule) programImages {
	p := scheduleProgram(schedule)
	return programImages{p.Program, specs.Images(p.Task)}
}

// check returns an error for the first image that the program must not get. The program may keep an
// image that one of its earlier versions had with the same rights.
//
// The tag decides who has pushed an image, even if it names another digest now: the user could have
// pushed again since the client looked up the digest.
func (p programImages) check(s state.Snapshot, what string, chosen []string, earlier []programImages) error {
	for _, name := range p.images {
		image := s.PushedFor(p.Stack, name) // nil if the name has only a digest
		rights := p.Distrusts(s, image)
		if rights == "" {
			continue
		}
		needed, _ := p.Role(s)
		same := func(other string) bool {
			return other == name || digestOf(name) != "" && digestOf(other) == digestOf(name)
		}
		had := func(e programImages) bool {
			role, _ := e.Role(s)
			return slices.ContainsFunc(e.images, same) && !admission.Outranks(needed, role)
		}
		written := digestOf(name) != "" && slices.Contains(specs.Images(p.Task), name) && slices.ContainsFunc(chosen, same)
		if !written && !slices.ContainsFunc(earlier, had) {
			return admission.RefuseImage(s, what, name, image, rights)
		}
	}
	return nil
}

func digestOf(image string) string {
	_, digest, _ := strings.Cut(image, "@")
	return digest
}

// checkImages refuses to push or remove an image under a name that a program with more rights than the
// caller uses, also if the program has a digest for the name: the next deploy would look it up again.
// `then` is the state after the request.
func (o operator) checkImages(then state.Snapshot) error {
	for p := range programs(o.Snapshot) {
		for _, image := range specs.Images(p.Task) {
			if o.PushedFor(p.Stack, image).GetDigest() == then.PushedFor(p.Stack, image).GetDigest() {
				continue
			}
			image, _, _ = strings.Cut(image, "@")
			if u := StackUserOf(o.Snapshot, o.who); pki.IsStackUser(o.who.Role) && u.checkStack(p.Stack) != nil {
				return u.refuse("and other services or schedules use image %s: ask an operator of the whole cluster", image)
			}
			if why := o.moreRights(p, true); why != "" {
				return refusal.Errorf(refusal.Forbidden, "%s uses image %s, and %s to replace or remove the image, or push another tag",
					p.name, image, why)
			}
		}
	}
	return nil
}

// DebugImage returns the image that `warrenctl debug` starts beside a task, with its digest if the name
// means a pushed image. The rules are those for the images of the task itself.
func DebugImage(ctx context.Context, s state.Snapshot, t *warrenv1.Task, name string) (string, error) {
	if digest := digestOf(name); digest != "" { // warrenctl adds no digest to this image
		who := caller.From(ctx)
		if u := StackUserOf(s, who); pki.IsStackUser(who.Role) && u.isForeignDigest(s, digest) {
			return "", u.refuse("and image %s belongs to another stack", name)
		}
		return name, nil
	}
	p := admission.ProgramOf(s.Service(t.GetServiceId()), s.Revision(t.GetServiceId(), t.GetRevision()))
	image := s.PushedFor(p.Stack, name)
	if image == nil {
		return name, nil
	}
	if rights := p.Distrusts(s, image); rights != "" {
		return "", admission.RefuseImage(s, "task "+TaskName(s, t), name, image, rights)
	}
	return specs.WithDigest(name, image.GetDigest()), nil
}
