package imageops

import (
	"context"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/imagecopies"
	"github.com/cuemby/warren/internal/manager/refusal"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ListImages implements warrenv1connect.ImageServiceHandler.
func (h *Handler) ListImages(_ context.Context, req *warrenv1.ListImagesRequest) (*warrenv1.ListImagesResponse, error) {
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
	users, nodes := usersOf(s), h.nodesWith(s)
	res := &warrenv1.ListImagesResponse{UsedBytes: usedSpace(s, "", nil), LimitBytes: spaceLimit(s)}
	for image := range images {
		if after != nil && image.GetMeta().GetId() <= after[0] {
			continue
		}
		if len(res.Images) == size {
			res.NextPageToken = requests.Cursor{res.Images[size-1].GetImage().GetMeta().GetId()}.Token()
			break
		}
		res.Images = append(res.Images, &warrenv1.ImageEntry{Image: image, Services: users(image), Nodes: nodes[image.GetDigest()]})
	}
	return res, nil
}

// GetImage implements warrenv1connect.ImageServiceHandler.
func (h *Handler) GetImage(_ context.Context, req *warrenv1.GetImageRequest) (*warrenv1.GetImageResponse, error) {
	s := h.Store.Snapshot()
	image, err := find(s, req.GetName())
	if err != nil {
		return nil, err
	}
	return &warrenv1.GetImageResponse{Entry: &warrenv1.ImageEntry{Image: image, Services: usersOf(s)(image), Nodes: h.nodesWith(s)[image.GetDigest()]}}, nil
}

// find returns the pushed image that a user names.
func find(s state.Snapshot, name string) (*warrenv1.Image, error) {
	if image := s.PushedAs(name); image != nil {
		return image, nil
	}
	return nil, refusal.NotFound("no pushed image has the name %q: list them with `warrenctl image ls`", name)
}

// DeleteImage implements warrenv1connect.ImageServiceHandler.
func (h *Handler) DeleteImage(ctx context.Context, req *warrenv1.DeleteImageRequest) (*warrenv1.DeleteImageResponse, error) {
	return requests.Decide(ctx, h.Write, req, remove)
}

func remove(s state.Snapshot, t *state.Transaction, _ requests.Call, req *warrenv1.DeleteImageRequest) (*warrenv1.DeleteImageResponse, error) {
	image, err := find(s, req.GetName())
	if err != nil {
		return nil, err
	}
	if users := usersOf(s)(image); len(users) > 0 && !req.GetForce() {
		return nil, refusal.NotPossible("%s is in use by %s: remove the service first, or add --force; its tasks then continue to run, but new ones need the registry", req.GetName(), strings.Join(users, ", "))
	}
	t.Delete(image)
	deleteAttached(s, t, image, nil)
	return &warrenv1.DeleteImageResponse{Image: image}, nil
}

// deleteAttached deletes the signatures, SBOMs and other artifacts of an image that is deleted, or replaced by
// `after`. They stay if the image has another name in its repository, or is a part of another image. They also
// stay while a service needs the image: a later call for the repository then deletes them. The tag of an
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
	for _, image := range imagecopies.OfServices(s) {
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

// usersOf returns a function that returns the names of the services that use an image: the current
// revision names it, or runs it.
func usersOf(s state.Snapshot) func(*warrenv1.Image) []string {
	byName, byDigest := map[string][]string{}, map[string][]string{}
	for service := range s.Services() {
		name, image := service.GetSpec().GetName(), service.GetSpec().GetTask().GetContainer().GetImage()
		if pushed := s.PushedAs(image); pushed != nil {
			byName[pushed.GetMeta().GetId()] = append(byName[pushed.GetMeta().GetId()], name)
		}
		revision := s.Revision(service.GetMeta().GetId(), service.GetRevision())
		for _, image := range specs.StepImages(revision) {
			if _, digest, known := strings.Cut(image, "@"); known {
				key := specs.ImageRepository(image) + "@" + digest
				byDigest[key] = append(byDigest[key], name)
			}
		}
		if revision.GetImageDigest() != "" {
			key := specs.ImageRepository(image) + "@" + revision.GetImageDigest()
			byDigest[key] = append(byDigest[key], name)
		}
	}
	return func(image *warrenv1.Image) []string {
		name := image.GetMeta().GetId()
		users := slices.Concat(byName[name], byDigest[specs.ImageRepository(name)+"@"+image.GetDigest()])
		slices.Sort(users)
		return slices.Compact(users)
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
