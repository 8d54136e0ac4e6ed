package autoupdate_test

import (
	"io"
	"log"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// An update installs a version whose tasks cannot start. The rollout fails, the service returns to the
// version before, and the failed version is not installed again.
func TestFailedUpdateRolledBackOnce(t *testing.T) {
	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	defer server.Close()
	image := strings.TrimPrefix(server.URL, "http://") + "/slow" // simulated nodes can delay this image
	for _, tag := range []string{"1.27.3", "1.27.4"} {
		content, err := random.Image(64, 1)
		if err != nil {
			t.Fatal(err)
		}
		ref, err := name.ParseReference(image + ":" + tag)
		if err == nil {
			err = remote.Write(ref, content)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	c := simcluster.Start(t, "n1")
	c.Node("n1").Release()
	web := simcluster.NewService("web", image+":1.27.3", 1)
	web.Spec.Update = &warrenv1.UpdatePolicy{Monitor: durationpb.New(time.Millisecond), ProgressDeadline: durationpb.New(time.Second)}
	if _, err := c.Client.Services.CreateService(t.Context(), web); err != nil {
		t.Fatal(err)
	}
	if err := c.Await(t.Context(), "web", 1); err != nil {
		t.Fatal(err)
	}
	c.Node("n1").Hold()
	defer c.Node("n1").Release()
	web.Spec.AutoUpdate = &warrenv1.AutoUpdate{Level: warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_PATCH}
	if _, err := c.Client.Services.UpdateService(t.Context(), &warrenv1.UpdateServiceRequest{Ref: "web", Spec: web.GetSpec()}); err != nil {
		t.Fatal(err)
	}

	stream, err := c.Client.Services.WatchService(t.Context(), &warrenv1.WatchServiceRequest{Ref: "web"})
	if err != nil {
		t.Fatal(err)
	}
	var images []string
	for {
		res, err := stream.Receive()
		if err != nil {
			t.Fatal(err)
		}
		service := res.GetService()
		tag, _, _ := strings.Cut(strings.TrimPrefix(service.GetSpec().GetTask().GetContainer().GetImage(), image+":"), "@")
		if len(images) == 0 || images[len(images)-1] != tag {
			images = append(images, tag)
		}
		if failed := service.GetImageUpdates().GetFailed(); len(failed) > 0 && service.GetImageUpdates().GetCheckedImage() == image+":1.27.3" && len(service.GetImageUpdates().GetNewer()) > 0 {
			if !strings.HasPrefix(failed[0].GetImage(), image+":1.27.4@") || failed[0].GetMessage() == "" {
				t.Errorf("the failed images are %v", failed)
			}
			break
		}
	}
	if got := strings.Join(images, " "); got != "1.27.3 1.27.4 1.27.3" && got != "1.27.4 1.27.3" {
		t.Errorf("the service had the versions %s", got)
	}
}
