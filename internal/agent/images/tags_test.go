package images

import (
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

// pushVersion pushes an image that differs from the images of all other versions, and returns its
// digest.
func pushVersion(t *testing.T, l *containerdlab.Lab, name, version string) string {
	t.Helper()
	image, err := mutate.Config(l.Image, v1.Config{Entrypoint: []string{"/bin/actor"}, Env: []string{"VERSION=" + version}})
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Push(name, image); err != nil {
		t.Fatal(err)
	}
	digest, err := image.Digest()
	if err != nil {
		t.Fatal(err)
	}
	return digest.String()
}

func TestPullTagIfRegistryIsAway(t *testing.T) {
	l := containerdlab.Start(t)
	b := openBench(t, testOptions(t, l))
	registry := httptest.NewServer(containerdlab.Start(t).Handler)
	defer registry.Close()
	image := strings.TrimPrefix(registry.URL, "http://") + "/tagged:1"
	pull := func(name, want string) {
		t.Helper()
		if got, err := b.Pull(t.Context(), name, nil); err != nil || got.Digest != want {
			t.Fatalf("pull %s: got %s and %v, want %s", name, got.Digest, err, want)
		}
		b.confirming.Wait()
	}
	first := pushVersion(t, l, "tagged:1", "first")
	pull(image+"@"+first, first) // tasks request images like this if warrenctl has resolved the tag
	second := pushVersion(t, l, "tagged:1", "second")
	pull(image, second) // the registry decides what the tag means
	third := pushVersion(t, l, "tagged:1", "third")
	pull(image+"@"+third, third)
	pull(image+"@"+first, first) // an older task starts again

	registry.Close()
	pull(image, third)
	for _, digest := range []string{first, second, third} { // the images of older tasks are kept
		pull(image+"@"+digest, digest)
	}
	_, err := b.Pull(t.Context(), strings.Replace(image, ":1", ":2", 1), nil)
	if got := reason.FromError(err).GetCode(); got != warrenv1.ReasonCode_REASON_CODE_REGISTRY_UNREACHABLE {
		t.Errorf("another tag: got %v (%v)", got, err)
	}

	stored, _ := b.stored(third)
	if !slices.Contains(stored.Names, image) {
		t.Errorf("the newest image has the names %q", stored.Names)
	}
	if removed, err := b.RemoveImages(t.Context(), []StoredImage{stored}, time.Now()); err != nil || len(removed) != 1 {
		t.Fatalf("removed %v, %v", removed, err)
	}
	if got, err := b.Pull(t.Context(), image, nil); err == nil {
		t.Errorf("after its removal, the node found %v", got)
	}
}

// A user writes the digest of the own image behind the tag of somebody else's image.
func TestTagsComeOnlyFromRegistry(t *testing.T) {
	l := containerdlab.Start(t)
	b := openBench(t, testOptions(t, l))
	registry := httptest.NewServer(containerdlab.Start(t).Handler)
	defer registry.Close()
	repository := strings.TrimPrefix(registry.URL, "http://") + "/bank"
	genuine := pushVersion(t, l, "bank:1", "genuine")
	pushVersion(t, l, "bank:2", "not pulled")
	first, second, third := pushVersion(t, l, "bank:a", "a"), pushVersion(t, l, "bank:b", "b"), pushVersion(t, l, "bank:c", "c")
	for _, name := range []string{":1@" + genuine, ":1@" + first, ":2@" + second, ":3@" + genuine} {
		if _, err := b.Pull(t.Context(), repository+name, nil); err != nil {
			t.Fatal(err)
		}
		b.confirming.Wait()
	}
	if err := b.Copy(t.Context(), repository+":4@"+third, false); err != nil {
		t.Fatal(err)
	}
	b.confirming.Wait()
	// An older agent has stored two tags without asking the registry, which has only the second one.
	pushVersion(t, l, "bank:6", "genuine")
	record, err := b.client.ImageService().Get(b.context(t.Context()), repository+"@"+first)
	for _, tag := range []string{":5", ":6"} {
		if record.Name = repository + tag; err == nil {
			_, err = b.client.ImageService().Create(b.context(t.Context()), record)
		}
	}
	if err == nil {
		_, err = b.Pull(t.Context(), repository+":6", nil)
	}
	if err != nil {
		t.Fatal(err)
	}

	registry.Close()
	for tag, want := range map[string]string{":1": genuine, ":2": "", ":3": "", ":4": "", ":5": "", ":6": genuine} {
		if got, err := b.Pull(t.Context(), repository+tag, nil); got.Digest != want {
			t.Errorf("tag %s: got %q and %v, want %q", tag, got.Digest, err, want)
		}
	}
}

// A user has stored an image on the node. Its name may belong to somebody else in a registry.
func TestPullUsesImageOfUserWithoutRegistry(t *testing.T) {
	b := newBench(t)
	digest := pushVersion(t, b.lab, "imported:1", "registry")
	image, err := b.client.ImageService().Get(b.context(t.Context()), b.image.Name)
	if err != nil {
		t.Fatal(err)
	}
	image.Name, image.Labels = b.lab.Registry+"/imported:1", nil
	if _, err := b.client.ImageService().Create(b.context(t.Context()), image); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ name, want string }{
		{image.Name, b.image.Digest}, {image.Name + "@" + digest, digest}, {image.Name, b.image.Digest},
	} {
		if got, err := b.Pull(t.Context(), c.name, nil); err != nil || got.Digest != c.want {
			t.Errorf("%s: got %v and %v, want %s", c.name, got, err, c.want)
		}
	}
}
