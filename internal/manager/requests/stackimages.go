package requests

import (
	"slices"

	"github.com/cuemby/warren/internal/archives/filetree"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Stacks returns the names of the user's stacks.
func (u StackUser) Stacks() []string { return u.stacks }

// checkImage returns an error unless the name of an image is that of a stack, or begins with it, such as
// shop:4 or shop/web:4 for the stack shop.
func (u StackUser) checkImage(name string) error {
	if u.StackOfImage(name) != "" {
		return nil
	}
	stack := "STACK"
	if len(u.stacks) == 1 {
		stack = u.stacks[0]
	}
	return u.refuse("whose images have the names %s and %s/…, and not image %s", stack, stack, name)
}

// CheckRegistry returns an error unless the managers may ask a registry for the user. The user must not
// choose the address to which they connect. So the registry must be Docker Hub, or have a login in the
// cluster: only operators of the whole cluster store logins, and the tasks of all stacks use them.
func (u StackUser) CheckRegistry(s state.Snapshot, registry string) error {
	if registry == specs.DockerHub || s.Secret(specs.SecretID(warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN, registry)) != nil {
		return nil
	}
	return u.refuse("and can look up images only in Docker Hub and in registries that the cluster has a login for: "+
		"ask an operator of the whole cluster to run `warrenctl registry login %s`", registry)
}

// StackOfImage returns the stack of the user to which an image belongs by its name, or "".
func (u StackUser) StackOfImage(name string) string {
	for _, stack := range u.stacks {
		if name == specs.FilesRepository(stack) {
			return stack
		}
	}
	if stack := scope.StackOfImage(name); slices.Contains(u.stacks, stack) {
		return stack
	}
	return ""
}

// OwnsImage reports whether the user may list and download a pushed image.
func (u StackUser) OwnsImage(image *warrenv1.Image) bool {
	return u.StackOfImage(image.GetMeta().GetId()) != "" && u.MayRun(image)
}

// MayRun reports whether a pushed image belongs to one of the user's stacks, or to all stacks.
func (u StackUser) MayRun(image *warrenv1.Image) bool {
	return image.GetStack() == "" || slices.Contains(u.stacks, image.GetStack())
}

// isForeignDigest reports whether a digest belongs to pushed images, but only to those of other stacks.
func (u StackUser) isForeignDigest(s state.Snapshot, digest string) (foreign bool) {
	same := func(blob *warrenv1.ImageBlob) bool { return blob.GetDigest() == digest }
	for image := range s.Images() {
		if image.GetDigest() == digest || slices.ContainsFunc(image.GetBlobs(), same) {
			if u.MayRun(image) {
				return false
			}
			foreign = true
		}
	}
	return foreign
}

// OwnImageEntry removes the services and schedules of other stacks from the entry of an image. Of an
// image with a name outside the user's stacks, only what a deploy needs remains.
func (u StackUser) OwnImageEntry(s state.Snapshot, e *warrenv1.ImageEntry) {
	e.Services = slices.DeleteFunc(e.GetServices(), func(name string) bool { return !u.has(s.ServiceByName(name).GetSpec()) })
	e.Schedules = slices.DeleteFunc(e.GetSchedules(), func(name string) bool { return !u.has(s.Schedule(name).GetSpec()) })
	if i := e.GetImage(); !u.OwnsImage(i) {
		e.Image = &warrenv1.Image{Meta: i.GetMeta(), Digest: i.GetDigest(), MediaType: i.GetMediaType(), Platforms: i.GetPlatforms()}
	}
}

// ImageSpace returns the total size of the pushed images and of the large files of stacks. Layers
// that several images contain count once.
func ImageSpace(s state.Snapshot) uint64 { return imageSpace(s, func(string) bool { return true }) }

// StackImageSpace returns the total size of the images that users of a stack have pushed, and of the
// stack's large files.
func StackImageSpace(s state.Snapshot, stack string) uint64 {
	return imageSpace(s, func(of string) bool { return of == stack })
}

func imageSpace(s state.Snapshot, counts func(stack string) bool) (sum uint64) {
	seen := map[string]bool{}
	add := func(stack, digest string, size uint64) {
		if counts(stack) && !seen[digest] {
			seen[digest] = true
			sum += size
		}
	}
	for image := range s.Images() {
		for _, blob := range image.GetBlobs() {
			add(image.GetStack(), blob.GetDigest(), blob.GetSizeBytes())
		}
	}
	for image := range s.FilesImages() {
		add(image.GetStack(), image.GetDigest(), image.GetSizeBytes())
	}
	return sum
}

// checkUpload checks a value that the user uploads for a deploy. The secret can be new.
func (u StackUser) checkUpload(s state.Snapshot, r *warrenv1.UploadStackValueRequest) error {
	if r.GetKind() == specs.FilesKind {
		if files, err := filetree.Parse(r.GetValue()); err == nil && u.checkStack(files.GetStack()) != nil { // the handler refuses other values
			return u.checkStack(files.GetStack())
		}
	}
	if s.Secret(specs.SecretID(r.GetKind(), r.GetName())) != nil {
		return u.checkSecret(s, r.GetKind(), r.GetName())
	}
	return nil
}
