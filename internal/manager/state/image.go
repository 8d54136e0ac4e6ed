package state

import (
	"iter"
	"net"
	"strings"

	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// imageKind describes how the state stores pushed images. The id of an image is its full name with its
// tag.
var imageKind = &kind[*warrenv1.Image]{
	table: statev1.Table_TABLE_IMAGE,
	name:  "image",
	wrap: func(i *warrenv1.Image) *statev1.Object {
		return &statev1.Object{Kind: &statev1.Object_Image{Image: i}}
	},
	unwrap:   (*statev1.Object).GetImage,
	validate: func(i *warrenv1.Image) error { return withoutZero(i.GetDigest()) },
	indexes: []func(*warrenv1.Image) []byte{
		imageByDigest: func(i *warrenv1.Image) []byte { return keyWithID(stringKey(i.GetDigest()), i) },
	},
}

// imageByDigest is the position of the index by digest in imageKind.indexes.
const imageByDigest = 0

// Image returns the pushed image with the given name, such as docker.io/library/shop:4.
func (s Snapshot) Image(name string) *warrenv1.Image { return imageKind.in(s).get(name) }

// Images iterates over all pushed images by name.
func (s Snapshot) Images() iter.Seq[*warrenv1.Image] { return imageKind.in(s).all() }

// HasImages reports whether there are pushed images.
func (s Snapshot) HasImages() bool { return imageKind.in(s).size() > 0 }

// ImagesIn iterates over the pushed images of a repository, such as docker.io/library/shop, by name.
func (s Snapshot) ImagesIn(repository string) iter.Seq[*warrenv1.Image] {
	return imageKind.in(s).byIDPrefix(repository + ":")
}

// IsPushed reports whether a user has pushed the image with this digest. No registry has it then.
func (s Snapshot) IsPushed(digest string) bool {
	for range imageKind.in(s).byKeyPrefix(imageByDigest, stringKey(digest)) {
		return true
	}
	for image := range s.FilesImages() {
		if image.GetDigest() == digest {
			return true
		}
	}
	return false
}

// FilesImages iterates over the images with the large files of stacks. They are not among Images,
// and belong to values of secrets. The same image can appear more than once.
func (s Snapshot) FilesImages() iter.Seq[*statev1.FilesImage] {
	return func(yield func(*statev1.FilesImage) bool) {
		for data := range secretDataKind.in(s).byIDPrefix(specs.SecretID(specs.FilesKind, "")) {
			if image := data.GetFilesImage(); image != nil && !yield(image) {
				return
			}
		}
	}
}

// PushedFor is like PushedAs, but returns only images that the services of a stack may use. The stack is
// empty for services without one.
func (s Snapshot) PushedFor(stack, name string) *warrenv1.Image {
	if image := s.PushedAs(name); image.GetStack() == "" || image.GetStack() == stack || image.GetStack() == s.Stack(stack).GetCopy().GetOriginal() {
		return image
	}
	return nil
}

// PushedAs returns the pushed image that a user means by a name, such as shop:4, or nil. After `docker push
// m1:7420/shop:4`, people also use this longer name: it begins with the address of a manager.
func (s Snapshot) PushedAs(name string) *warrenv1.Image {
	if !s.HasImages() {
		return nil // most clusters have no pushed images, and parsing a name is slow
	}
	full := specs.TaggedImage(name)
	if image := s.Image(full); image != nil || full == "" {
		return image
	}
	registry, path, _ := strings.Cut(full, "/")
	host, port, err := net.SplitHostPort(registry)
	if err != nil {
		return nil
	}
	for m := range s.Members() {
		addr, managerPort, err := net.SplitHostPort(m.GetAddr())
		if err == nil && port == managerPort && (host == addr || s.Address(host) != nil || host == m.GetHostname() || strings.HasPrefix(host, m.GetHostname()+".")) {
			return s.Image(specs.TaggedImage(path))
		}
	}
	return nil
}
