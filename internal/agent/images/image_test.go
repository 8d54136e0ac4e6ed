package images

import (
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"

	"github.com/cuemby/warren/internal/agent/images/pull"
	"github.com/cuemby/warren/test/containerdlab"
)

func TestPullImageWithUnknownDigest(t *testing.T) {
	b := newBench(t)
	digest := "sha256:" + strings.Repeat("0123", 16)
	_, err := b.Pull(t.Context(), b.lab.Registry+"/test:1@"+digest, nil)
	if err == nil || !strings.Contains(err.Error(), "registry "+b.lab.Registry+" has no "+b.lab.Registry+"/test with the digest "+digest+", and nor has this node") {
		t.Errorf("got %v", err)
	}
}

func TestPullImageWithTooLargeConfiguration(t *testing.T) {
	b := newBench(t)
	image, err := containerdlab.ActorImage(b.lab.Actor)
	if err != nil {
		t.Fatal(err)
	}
	image, err = mutate.Config(image, v1.Config{Entrypoint: []string{"/bin/actor"}, Env: []string{"LONG=" + strings.Repeat("x", pull.MaxDescriptionBytes)}})
	if err != nil {
		t.Fatal(err)
	}
	if err := b.lab.Push("long:1", image); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Pull(t.Context(), b.lab.Registry+"/long:1", nil); err == nil || !strings.Contains(err.Error(), "the description of the image is too large") {
		t.Errorf("%.300v", err)
	}
}
