package imageops

import (
	"context"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/dispatch/imagecopies"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ListImages implements warrenv1connect.ImageServiceHandler.
func (h *Handler) ListImages(ctx context.Context, req *warrenv1.ListImagesRequest) (*warrenv1.ListImagesResponse, error) {
	after, err := requests.ParseToken(req.GetPageToken(), 1)
	if err != nil {
		return nil, err
	}
	s, size := h.Store.Snapshot(), requests.PageSize(req.GetPageSize())
	images := s.Images()
	if req.GetRepository() != "" {
		repository, err := repositoryOf(req.GetRepository())
		if err != nil {
			return nil, err
		}
		images = s.ImagesIn(repository)
	}
	entryOf, seen, user := h.entries(ctx, s), scope.Of(ctx, s), requests.StackUserOf(s, caller.From(ctx))
	res := &warrenv1.ListImagesResponse{UsedBytes: usedSpace(s), LimitBytes: spaceLimit(s), Stacks: stackSpaces(s, seen)}
	if seen.Limited {
		res.UsedBytes = 0
		for _, space := range res.GetStacks() {
			res.UsedBytes += space.GetUsedBytes()
		}
	}
	for image := range images {
		if after != nil && image.GetMeta().GetId() <= after[0] || seen.Limited && !user.OwnsImage(image) {
			continue
		}
		if len(res.Images) == size {
			res.NextPageToken = requests.Cursor{res.Images[size-1].GetImage().GetMeta().GetId()}.Token()
			break
		}
		res.Images = append(res.Images, entryOf(image))
	}
	return res, nil
}

// GetImage implements warrenv1connect.ImageServiceHandler.
func (h *Handler) GetImage(ctx context.Context, req *warrenv1.GetImageRequest) (*warrenv1.GetImageResponse, error) {
	s := h.Store.Snapshot()
	image := s.PushedAs(req.GetName())
	if image == nil || !visible(ctx, s, image) {
		return nil, notPushed(req.GetName())
	}
	return &warrenv1.GetImageResponse{Entry: h.entries(ctx, s)(image)}, nil
}

// visible reports whether the caller may know that a pushed image exists.
func visible(ctx context.Context, s state.Snapshot, image *warrenv1.Image) bool {
	who := caller.From(ctx)
	return !pki.IsStackUser(who.Role) || requests.StackUserOf(s, who).MayRun(image)
}

func notPushed(name string) error {
	return refusal.NotFound("no pushed image has the name %q: list them with `warrenctl image ls`", name)
}

// entries returns a function that returns an image with its users and nodes, as the caller sees it.
func (h *Handler) entries(ctx context.Context, s state.Snapshot) func(*warrenv1.Image) *warrenv1.ImageEntry {
	users, nodes := usersOf(s), h.nodesWith(s)
	return func(image *warrenv1.Image) *warrenv1.ImageEntry {
		e := &warrenv1.ImageEntry{
			Image: image, Services: users.services.of(s, image), Schedules: users.schedules.of(s, image), Nodes: nodes[image.GetDigest()],
		}
		if who := caller.From(ctx); pki.IsStackUser(who.Role) {
			requests.StackUserOf(s, who).OwnImageEntry(s, e)
		}
		return e
	}
}

// DeleteImage implements warrenv1connect.ImageServiceHandler.
func (h *Handler) DeleteImage(ctx context.Context, req *warrenv1.DeleteImageRequest) (*warrenv1.DeleteImageResponse, error) {
	return requests.Decide(ctx, h.Write, req, remove)
}

func remove(s state.Snapshot, t *state.Transaction, _ requests.Call, req *warrenv1.DeleteImageRequest) (*warrenv1.DeleteImageResponse, error) {
	image := s.PushedAs(req.GetName())
	if image == nil {
		return nil, notPushed(req.GetName())
	}
	users := usersOf(s)
	names := users.services.of(s, image)
	for _, schedule := range users.schedules.of(s, image) {
		names = append(names, "schedule "+schedule)
	}
	if len(names) > 0 && !req.GetForce() {
		return nil, refusal.NotPossible("%s is in use by %s: remove the service or schedule first, or add --force; "+
			"tasks then continue to run, but new ones need the registry", req.GetName(), strings.Join(names, ", "))
	}
	t.Delete(image)
	deleteAttached(s, t, image, nil)
	return &warrenv1.DeleteImageResponse{Image: image}, nil
}

// deleteAttached deletes the signatures, SBOMs and other artifacts of an image that is deleted, or replaced by
// `after`. They stay if the image has another name in its repository, or is a part of another image. They also
// stay while a service or schedule needs the image: a later call for the repository then deletes them. The tag of an
// artifact contains the digest to which it belongs: sha256-HEX (OCI distribution specification, section
// "Referrers Tag Schema"), with a suffix such as .sig if cosign has pushed it (specs/SIGNATURE_SPEC.md of
// cosign).
func deleteAttached(s state.Snapshot, t *state.Transaction, before, after *warrenv1.Image) {
	repository := specs.ImageRepository(before.GetMeta().GetId())
	lost, present, needed := map[string]bool{}, map[string]bool{}, map[string]bool{}
	add := func(set map[string]bool, image *warrenv1.Image) {
		for _, blob := range image.GetBlobs() {
			set[blob.GetDigest()] = true
		}
	}
	add(lost, before)
	add(present, after)
	for image := range s.ImagesIn(repository) {
		if image.GetMeta().GetId() != before.GetMeta().GetId() {
			add(present, image)
		}
	}
	for _, image := range slices.Concat(imagecopies.OfServices(s), imagecopies.OfSchedules(s)) {
		needed[image.Digest] = true
	}
	for image := range s.ImagesIn(repository) {
		tag, _, _ := strings.Cut(strings.TrimPrefix(image.GetMeta().GetId(), repository+":"), ".")
		subject, attachedTo := strings.Replace(tag, "-", ":", 1), image.GetAttachedTo()
		if lost[subject] {
			attachedTo = before.GetDigest()
		}
		switch {
		case attachedTo == "" || present[subject] || image.GetMeta().GetId() == before.GetMeta().GetId():
		case !needed[attachedTo]:
			t.Delete(image)
		case image.GetAttachedTo() != attachedTo:
			state.Update(t, image, func(i *warrenv1.Image) { i.AttachedTo = attachedTo })
		}
	}
}

// nodesWith returns the hostnames of the nodes that have each image, by its digest.
func (h *Handler) nodesWith(s state.Snapshot) map[string][]string {
	nodes := map[string][]string{}
	if h.Held == nil {
		return nodes
	}
	for node, image := range h.Held() {
		nodes[image.GetDigest()] = append(nodes[image.GetDigest()], s.Hostname(node))
	}
	for _, names := range nodes {
		slices.Sort(names)
	}
	return nodes
}
