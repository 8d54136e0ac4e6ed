package imageops_test

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/opencontainers/go-digest"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// `docker manifest push` and `docker buildx imagetools create` send only an index. Its parts were pushed under
// other names, and are on other nodes.
func TestPushedIndexOfImagesOnOtherNodes(t *testing.T) {
	r := ServeTLS(t, NodeWithSubnet(FirstNode, "n1", 1), NodeWithSubnet(SecondNode, "n2", 2))
	nodes := map[string]*BlobNode{FirstNode: NewBlobNode(), SecondNode: NewBlobNode()}
	for id, node := range nodes {
		r.Agent(id, id, node.Serve)
	}
	client := r.OverTLS(r.User(warrenv1.Role_ROLE_OPERATOR, "olga"))
	options := []remote.Option{remote.WithTransport(client.Transport), remote.WithJobs(1)}
	var index v1.ImageIndex = empty.Index
	var layers []string
	for i := range 8 { // so many that both nodes receive some of them
		image := RandomImage(t, 1<<20, 10)
		tag, _ := name.NewTag(fmt.Sprintf("%s/part%d:1", r.Addr, i))
		if err := remote.Write(tag, image, options...); err != nil {
			t.Fatal(err)
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image})
		manifest, _ := image.Manifest()
		layers = append(layers, manifest.Layers[0].Digest.String())
	}
	for id, node := range nodes {
		held := &warrenv1.HeldImage{Digest: "sha256:" + id}
		for blob := range node.Blobs {
			sum, _ := hex.DecodeString(strings.TrimPrefix(blob, "sha256:"))
			held.Blobs = append(held.Blobs, sum...)
		}
		if len(held.GetBlobs()) == 0 {
			t.Fatalf("%s has received no image", id)
		}
		r.Held[id] = held
	}
	for _, layer := range layers {
		if mounted, text := r.Send(client, http.MethodPost, "/v2/shop/blobs/uploads/?mount="+layer+"&from=part", nil); mounted.StatusCode != http.StatusCreated {
			t.Errorf("got %d %s for a layer of another image", mounted.StatusCode, text)
		}
	}
	tag, _ := name.NewTag(r.Addr + "/shop:4")
	if err := remote.Put(tag, index, options...); err != nil {
		t.Fatal(err)
	}
	if stored := r.Store.Snapshot().Image("docker.io/library/shop:4"); len(stored.GetBlobs()) != 1+8*4 {
		t.Errorf("the state has %v", stored)
	}
	if missing, text := r.Send(client, http.MethodPut, "/v2/shop/manifests/5", fmt.Appendf(nil, `{"config":{"digest":"sha256:%064d"}}`, 0)); missing.StatusCode != http.StatusBadRequest || !strings.Contains(text, "push again") {
		t.Errorf("got %d %s for a manifest with an unknown blob", missing.StatusCode, text)
	}
}

func TestUsedImageRemovedOnlyWithForce(t *testing.T) {
	r := ServeTLS(t, statetest.Replicated("web", 1, func(s *warrenv1.Service) { s.Spec.Task.Container.Image = "shop:4" }),
		&warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/shop:4"}, Digest: "sha256:4"}, &warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/shop:5"}, Digest: "sha256:5"})
	images := warrenv1connect.NewImageServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	all, err := images.ListImages(t.Context(), &warrenv1.ListImagesRequest{})
	if err != nil || len(all.GetImages()) != 2 || strings.Join(all.GetImages()[0].GetServices(), " ") != "web" || len(all.GetImages()[1].GetServices()) != 0 {
		t.Errorf("got %v, %v", all, err)
	}
	_, err = images.DeleteImage(t.Context(), &warrenv1.DeleteImageRequest{Name: "shop:4"})
	Refused(t, err, connect.CodeFailedPrecondition, "in use by web")
	for _, req := range []*warrenv1.DeleteImageRequest{{Name: "shop:4", Force: true}, {Name: "docker.io/library/shop:5"}} {
		if _, err := images.DeleteImage(t.Context(), req); err != nil {
			t.Error(err)
		}
	}
	_, err = images.GetImage(t.Context(), &warrenv1.GetImageRequest{Name: "shop:5"})
	Refused(t, err, connect.CodeNotFound, "image ls")
}

// The signature of an image is deleted with the image's last name. The tags are those of cosign, and of other
// programs.
func TestSignaturesRemovedWithLastNameOfImage(t *testing.T) {
	image := func(tag, digest string, more ...string) *warrenv1.Image {
		i := &warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/shop:" + tag}, Digest: digest}
		for _, blob := range append(more, digest) {
			i.Blobs = append(i.Blobs, &warrenv1.ImageBlob{Digest: blob})
		}
		return i
	}
	r := ServeTLS(t, image("4", "sha256:4", "sha256:4amd", "sha256:base"), image("latest", "sha256:4", "sha256:4amd", "sha256:base"), image("5", "sha256:5", "sha256:base"),
		image("sha256-4.sig", "sha256:s"), image("sha256-4amd.sbom", "sha256:b"), image("sha256-4", "sha256:r"), image("sha256-5.sig", "sha256:t"), image("sha256-other.sig", "sha256:u"))
	images := warrenv1connect.NewImageServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	for _, step := range []struct{ remove, left string }{
		{"shop:4", "5 latest sha256-4 sha256-4.sig sha256-4amd.sbom sha256-5.sig sha256-other.sig"},
		{"shop:latest", "5 sha256-5.sig sha256-other.sig"},
		{"shop:sha256-5.sig", "5 sha256-other.sig"},
	} {
		if _, err := images.DeleteImage(t.Context(), &warrenv1.DeleteImageRequest{Name: step.remove}); err != nil {
			t.Fatal(err)
		}
		var left []string
		for image := range r.Store.Snapshot().Images() {
			left = append(left, strings.TrimPrefix(image.GetMeta().GetId(), "docker.io/library/shop:"))
		}
		if got := strings.Join(left, " "); got != step.left {
			t.Errorf("after the removal of %s: got %s, want %s", step.remove, got, step.left)
		}
	}
}

// Build servers push and sign the same tag again and again.
func TestSignaturesRemovedWhenTagIsReplaced(t *testing.T) {
	r, _ := ServePushes(t)
	options := []remote.Option{remote.WithTransport(r.OverTLS(r.User(warrenv1.Role_ROLE_OPERATOR, "olga")).Transport), remote.WithJobs(1)}
	tag, _ := name.NewTag(r.Addr + "/shop:latest")
	pushes := map[string]int{} // by the tag of the signature
	pushAndSign := func() {
		image := RandomImage(t, 10)
		if err := remote.Write(tag, image, options...); err != nil {
			t.Fatal(err)
		}
		sum, _ := image.Digest()
		signature := "docker.io/library/shop:sha256-" + sum.Hex + ".sig"
		pushes[signature] = len(pushes) + 1
		r.Write(func(t *state.Transaction, _ state.Snapshot) {
			t.Create(&warrenv1.Image{Meta: &warrenv1.Meta{Id: signature}, Digest: "sha256:signature"})
		})
	}
	check := func(want ...int) {
		t.Helper()
		var left []int
		for image := range r.Store.Snapshot().Images() {
			if push := pushes[image.GetMeta().GetId()]; push > 0 {
				left = append(left, push)
			}
		}
		if slices.Sort(left); !slices.Equal(left, want) {
			t.Errorf("got the signatures of the pushes %v, want %v", left, want)
		}
	}
	pushAndSign()
	services := warrenv1connect.NewServiceServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	created, err := services.CreateService(t.Context(), &warrenv1.CreateServiceRequest{Spec: Spec("web", func(s *warrenv1.ServiceSpec) {
		s.Task.Container.Image = "shop:latest"
	})})
	if err != nil {
		t.Fatal(err)
	}
	pushAndSign()
	check(1, 2) // the service still runs the first image
	pushAndSign()
	check(1, 3)
	r.Write(func(t *state.Transaction, s state.Snapshot) {
		t.Delete(s.Service(created.GetService().GetMeta().GetId()))
	})
	pushAndSign()
	check(4)
}

func TestPushRefusedIfImageSpaceIsUsed(t *testing.T) {
	r, _ := ServePushes(t)
	r.Write(func(t *state.Transaction, s state.Snapshot) {
		state.Update(t, s.Cluster(), func(c *warrenv1.Cluster) { c.Spec.ImageSpaceBytes = 5 << 20 })
	})
	options := []remote.Option{remote.WithTransport(r.OverTLS(r.User(warrenv1.Role_ROLE_OPERATOR, "olga")).Transport), remote.WithJobs(1)}
	push := func(tag string, image v1.Image) error {
		ref, _ := name.NewTag(r.Addr + "/shop:" + tag)
		return remote.Write(ref, image, options...)
	}
	first := RandomImage(t, 3<<20)
	for _, tag := range []string{"1", "same"} { // its layers count once
		if err := push(tag, first); err != nil {
			t.Fatal(err)
		}
	}
	if err := push("2", RandomImage(t, 3<<20)); err == nil || !strings.Contains(err.Error(), "--image-space") {
		t.Errorf("got %v", err)
	}
	if err := push("3", RandomImage(t, 1<<20)); err != nil {
		t.Error(err)
	}
}

// Clients repeat a request after some other errors, and the user would not see the remedy.
func TestPushRefusedIfDiskOfNodeIsFull(t *testing.T) {
	r, node := ServePushes(t)
	node.Room = 1 << 20
	client := r.OverTLS(r.User(warrenv1.Role_ROLE_OPERATOR, "olga"))
	data := make([]byte, 3<<20)
	for want, body := range map[string]io.Reader{
		"n1: the disk has no room: free space there":     bytes.NewReader(data),
		"n1: the disk has become full: free space there": io.MultiReader(bytes.NewReader(data)), // its size is not known
	} {
		upload, _ := r.Send(client, http.MethodPost, "/v2/shop/blobs/uploads/", nil)
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPatch, r.URL()+upload.Header.Get("Location"), body)
		response, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(response.Body)
		_ = response.Body.Close()
		if response.StatusCode != http.StatusForbidden || !strings.Contains(string(text), "DENIED") || !strings.Contains(string(text), want) {
			t.Errorf("got %d %s, want %s", response.StatusCode, text, want)
		}
	}
}

func TestPushedIndexRefusedIfDiskBecomesFullDuringCopy(t *testing.T) {
	r := ServeTLS(t, NodeWithSubnet(FirstNode, "n1", 1), NodeWithSubnet(SecondNode, "n2", 2),
		&warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/shop:1"}, Digest: "sha256:1"})
	r.Held[SecondNode] = &warrenv1.HeldImage{Digest: "sha256:1"} // so n2 receives the images of shop
	from, to := NewBlobNode(), NewBlobNode()
	layer := make([]byte, 8<<20)
	sum := digest.FromBytes(layer).String()
	from.Blobs[sum], to.Room = layer, 1<<20
	r.Agent(FirstNode, "n1", from.Serve)
	r.Agent(SecondNode, "n2", func(ask *warrenv1.OpenStream, stream AgentStream) {
		if write := ask.GetWriteBlob(); write != nil {
			write.SizeBytes = 0 // there is room when the copy begins
		}
		to.Serve(ask, stream)
	})
	client := r.OverTLS(r.User(warrenv1.Role_ROLE_OPERATOR, "olga"))
	client.Timeout = 20 * time.Second
	response, text := r.Send(client, http.MethodPut, "/v2/shop/manifests/2", fmt.Appendf(nil, `{"layers":[{"digest":%q}]}`, sum))
	if response.StatusCode != http.StatusForbidden || !strings.Contains(text, "n2: the disk has become full") {
		t.Errorf("got %d %s", response.StatusCode, text)
	}
}

// Otherwise a user of the stack redis could replace the image redis:7 for all services.
func TestOnlyStackUsesImageThatItsUserHasPushed(t *testing.T) {
	r, _ := ServePushes(t)
	push := func(role warrenv1.Role, user, tag string) error {
		client := r.OverTLS(r.User(role, user))
		r.Write(func(t *state.Transaction, s state.Snapshot) {
			state.Update(t, s.User(user), func(u *warrenv1.User) {
				if role == StackDeployer {
					u.Stacks = []string{"redis"}
				}
			})
		})
		ref, _ := name.NewTag(r.Addr + "/redis:" + tag)
		return remote.Write(ref, RandomImage(t, 10), remote.WithTransport(client.Transport))
	}
	if err := errors.Join(push(warrenv1.Role_ROLE_OPERATOR, "olga", "6"), push(StackDeployer, "dora", "7")); err != nil {
		t.Fatal(err)
	}
	if err := push(StackDeployer, "dora", "6"); err == nil || !strings.Contains(err.Error(), "belongs to all stacks") {
		t.Errorf("replaced an image of all stacks: %v", err)
	}
	services := warrenv1connect.NewServiceServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	for name, want := range map[string]bool{"redis": true, "shop": false, "": false} {
		created, err := services.CreateService(t.Context(), &warrenv1.CreateServiceRequest{Spec: Spec("web"+name, func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Image = "redis:7"
			if name != "" {
				s.Labels = map[string]string{specs.StackLabel: name}
			}
		})})
		if err != nil {
			t.Fatal(err)
		}
		if revision := r.Store.Snapshot().Revision(created.GetService().GetMeta().GetId(), 1); revision.GetImageDigest() != "" != want {
			t.Errorf("stack %q: the revision is %v", name, revision)
		}
	}
}

func TestPushedImageComesBeforeRegistry(t *testing.T) {
	const digest = "sha256:0000000000000000000000000000000000000000000000000000000000000000"
	r := ServeTLS(t, &warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/shop:4"}, Digest: digest, Platforms: []string{"linux/amd64"}},
		&statev1.Member{Meta: &warrenv1.Meta{Id: "m1"}, Hostname: "m1", Addr: "192.0.2.1:7420"})
	client := rpc.NewClient(r.Locally(nil), "http://manager")
	found, err := warrenv1connect.NewImageServiceClient(client).ResolveImage(t.Context(), &warrenv1.ResolveImageRequest{Image: "shop:4"})
	if err != nil || found.GetImage() != "shop:4@"+digest || len(found.GetPlatforms()) != 1 {
		t.Errorf("got %v, %v", found, err)
	}
	for _, name := range []string{"m1:7420/shop:4", "192.0.2.1:7420/shop:4", "m1.example:7420/library/shop:4"} { // as docker push needs it
		found, err := warrenv1connect.NewImageServiceClient(client).ResolveImage(t.Context(), &warrenv1.ResolveImageRequest{Image: name})
		if err != nil || found.GetImage() != name+"@"+digest {
			t.Errorf("%s: got %v, %v", name, found, err)
		}
	}
	service, err := warrenv1connect.NewServiceServiceClient(client).CreateService(t.Context(), &warrenv1.CreateServiceRequest{Spec: Spec("web", func(s *warrenv1.ServiceSpec) {
		s.Task.Container.Image = "shop:4"
	})})
	if err != nil {
		t.Fatal(err)
	}
	if revision := r.Store.Snapshot().Revision(service.GetService().GetMeta().GetId(), 1); revision.GetImageDigest() != digest {
		t.Errorf("the revision is %v", revision)
	}
}
