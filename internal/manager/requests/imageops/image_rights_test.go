package imageops_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/opencontainers/go-digest"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// imageUser is a user who pushes and deploys images.
type imageUser struct {
	*TLSServer
	client    *http.Client
	images    warrenv1connect.ImageServiceClient
	services  warrenv1connect.ServiceServiceClient
	schedules warrenv1connect.ScheduleServiceClient
	stacks    warrenv1connect.StackServiceClient
}

func newImageUser(r *TLSServer, role warrenv1.Role, user string, stacks ...string) imageUser {
	client := r.OverTLS(r.User(role, user))
	r.Write(func(t *state.Transaction, s state.Snapshot) {
		state.Update(t, s.User(user), func(u *warrenv1.User) { u.Stacks = stacks })
	})
	calls := rpc.NewClient(client, r.URL())
	return imageUser{
		r, client, warrenv1connect.NewImageServiceClient(calls), warrenv1connect.NewServiceServiceClient(calls),
		warrenv1connect.NewScheduleServiceClient(calls), warrenv1connect.NewStackServiceClient(calls),
	}
}

func editCluster(r *TLSServer, edit func(*warrenv1.ClusterSpec)) {
	r.Write(func(t *state.Transaction, s state.Snapshot) {
		state.Update(t, s.Cluster(), func(c *warrenv1.Cluster) { edit(c.GetSpec()) })
	})
}

func (u imageUser) push(tag string, image v1.Image) error {
	ref, err := name.NewTag(u.Addr + "/" + tag)
	if err != nil {
		return err
	}
	return remote.Write(ref, image, remote.WithTransport(u.client.Transport), remote.WithJobs(1))
}

// mustPush pushes an image, and returns "@" and its digest.
func (u imageUser) mustPush(tag string, image v1.Image) string {
	u.T.Helper()
	if err := u.push(tag, image); err != nil {
		u.T.Fatal(err)
	}
	sum, _ := image.Digest()
	return "@" + sum.String()
}

func (u imageUser) create(spec *warrenv1.ServiceSpec, chosen ...string) error {
	_, err := u.services.CreateService(u.T.Context(), &warrenv1.CreateServiceRequest{Spec: spec, ChosenImages: chosen})
	return err
}

func (u imageUser) update(service string, edit func(*warrenv1.ServiceSpec), chosen ...string) error {
	spec := proto.CloneOf(u.Store.Snapshot().ServiceByName(service).GetSpec())
	edit(spec)
	_, err := u.services.UpdateService(u.T.Context(), &warrenv1.UpdateServiceRequest{Ref: service, Spec: spec, ChosenImages: chosen})
	return err
}

func (u imageUser) deploy(stack string, service *warrenv1.ServiceSpec, chosen ...string) error {
	service.Networks = []*warrenv1.NetworkAttachment{{Network: stack + "_default"}}
	_, err := u.stacks.DeployStack(u.T.Context(), &warrenv1.DeployStackRequest{
		Name: stack, AllowWaiting: true, ChosenImages: chosen,
		Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{service}, Networks: []*warrenv1.NetworkSpec{{Name: stack + "_default"}}},
	})
	return err
}

func runsImage(image string) func(*warrenv1.ServiceSpec) {
	return func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = image }
}

func mountsEtc(s *warrenv1.ServiceSpec) {
	s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/etc", Target: "/host"}}
}

func writesDockerAPI(s *warrenv1.ServiceSpec) {
	s.Task.Container.DockerSocket = warrenv1.DockerSocket_DOCKER_SOCKET_WRITE
}

func succeeds(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func failsWith(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestImageOfOperatorNeedsChoiceOfAdmin(t *testing.T) {
	r, _ := ServePushes(t)
	editCluster(r, func(c *warrenv1.ClusterSpec) { c.ReserveHostAccess = true })
	ada, olga := newImageUser(r, AdminRole, "ada"), newImageUser(r, OperatorRole, "olga")
	ada.mustPush("agent:own", RandomImage(t, 10))
	sum := olga.mustPush("agent:1", RandomImage(t, 10))
	count := 0
	unique := func() string { count++; return fmt.Sprint("s", count) }
	job := func(image string) func(*warrenv1.ScheduleSpec) {
		return func(s *warrenv1.ScheduleSpec) {
			s.Name, s.GetJob().Task.Container.Image = unique(), image
			mountsEtc(s.GetJob())
		}
	}
	for way, try := range map[string]func(image string, chosen ...string) error{
		"create": func(image string, chosen ...string) error {
			return ada.create(Spec(unique(), mountsEtc, runsImage(image)), chosen...)
		},
		"new image": func(image string, chosen ...string) error {
			service := Spec(unique(), mountsEtc)
			succeeds(t, ada.create(service))
			return ada.update(service.GetName(), runsImage(image), chosen...)
		},
		"new mount": func(image string, chosen ...string) error {
			service := Spec(unique(), runsImage(image))
			succeeds(t, ada.create(service))
			return ada.update(service.GetName(), mountsEtc, chosen...)
		},
		"step": func(image string, chosen ...string) error {
			return ada.create(Spec(unique(), mountsEtc, func(s *warrenv1.ServiceSpec) {
				s.Task.PreStart = []*warrenv1.Step{{Container: &warrenv1.ContainerSpec{Image: image}}}
			}), chosen...)
		},
		"deploy": func(image string, chosen ...string) error {
			stack := unique()
			return ada.deploy(stack, Spec(stack+"_agent", mountsEtc, runsImage(image)), chosen...)
		},
		"new schedule": func(image string, chosen ...string) error {
			_, err := ada.schedules.CreateSchedule(t.Context(), &warrenv1.CreateScheduleRequest{Spec: Nightly(job(image)), ChosenImages: chosen})
			return err
		},
		"changed schedule": func(image string, chosen ...string) error {
			schedule := Nightly(job("nginx:1.27"))
			_, err := ada.schedules.CreateSchedule(t.Context(), &warrenv1.CreateScheduleRequest{Spec: schedule})
			succeeds(t, err)
			schedule.GetJob().Task.Container.Image = image
			_, err = ada.schedules.UpdateSchedule(t.Context(), &warrenv1.UpdateScheduleRequest{Spec: schedule, ChosenImages: chosen})
			return err
		},
	} {
		for _, c := range []struct {
			image, chosen string
			refused       bool
		}{
			{"agent:1", "", true},
			{"agent:1", "agent:1" + sum, true},
			{"agent:1" + sum, "", true}, // a client has added the digest
			{"agent:1" + sum, "agent:1" + sum, false},
			{"agent" + sum, "", false},
			{"agent:own", "", false},
		} {
			err := try(c.image, c.chosen)
			explained := err != nil && strings.Contains(err.Error(), "olga has pushed the image as operator") &&
				strings.Contains(err.Error(), "agent:1"+sum)
			if c.refused && !explained || !c.refused && err != nil {
				t.Errorf("%s, %+v: got %v", way, c, err)
			}
		}
	}
}

func TestChosenImageStaysAndCannotBeReplaced(t *testing.T) {
	r, _ := ServePushes(t)
	editCluster(r, func(c *warrenv1.ClusterSpec) { c.ReserveHostAccess = true })
	ada, olga := newImageUser(r, AdminRole, "ada"), newImageUser(r, OperatorRole, "olga")
	image := RandomImage(t, 10)
	chosen := "agent:1" + olga.mustPush("agent:1", image)
	succeeds(t, ada.create(Spec("agent", mountsEtc, runsImage(chosen)), chosen))
	succeeds(t, olga.update("agent", func(s *warrenv1.ServiceSpec) { s.Task.Force++ }))

	failsWith(t, olga.push("agent:1", RandomImage(t, 10)), "service agent uses image agent:1, and has access to its nodes")
	_, err := olga.images.DeleteImage(t.Context(), &warrenv1.DeleteImageRequest{Name: "agent:1", Force: true})
	failsWith(t, err, "ask an admin")

	succeeds(t, ada.update("agent", runsImage("nginx:1.27")))
	succeeds(t, ada.update("agent", runsImage(chosen))) // a rollback

	// An admin vouches for an image by pushing it. The operator's next push does not undo this.
	failsWith(t, ada.create(Spec("second", mountsEtc, runsImage("agent:1"))), "push the image yourself")
	manifest, _ := image.RawManifest()
	for _, user := range []imageUser{ada, olga} {
		r.Send(user.client, http.MethodPut, "/v2/agent/manifests/1", manifest)
	}
	succeeds(t, ada.create(Spec("second", mountsEtc, runsImage("agent:1"))))
}

func TestImageOfDeployerGetsNoRightsOfOperator(t *testing.T) {
	r, _ := ServePushes(t)
	olga, ci := newImageUser(r, OperatorRole, "olga"), newImageUser(r, StackDeployer, "ci", "shop")
	image := "shop/ui:1" + ci.mustPush("shop/ui:1", RandomImage(t, 10))
	ui := Spec("shop_ui", writesDockerAPI, runsImage(image))
	failsWith(t, olga.deploy("shop", ui), "can use Docker's API with the rights of olga")
	failsWith(t, olga.deploy("shop", Spec("shop_ui", mountsEtc, runsImage(image))), "has access to its nodes (bind mount /etc)")
	succeeds(t, ci.deploy("shop", ui)) // with the deployer's own rights
	failsWith(t, olga.update("shop_ui", func(s *warrenv1.ServiceSpec) { s.Task.Container.Args = []string{"-v"} }), "rights of olga")
	succeeds(t, olga.update("shop_ui", func(s *warrenv1.ServiceSpec) { s.Task.Container.Args = []string{"-v"} }, image))
	failsWith(t, ci.push("shop/ui:1", RandomImage(t, 10)), "with the rights of olga")
}

func TestDebugImageFollowsRulesOfTask(t *testing.T) {
	pushed := func(name, stack string, role warrenv1.Role) *warrenv1.Image {
		return &warrenv1.Image{
			Meta: &warrenv1.Meta{Id: "docker.io/library/" + name}, Digest: digest.FromString(name).String(), Stack: stack, PushedAs: role,
		}
	}
	service := statetest.Replicated("web", 1, func(s *warrenv1.Service) {
		s.Spec.Labels = map[string]string{specs.StackLabel: "shop"}
		mountsEtc(s.GetSpec())
	})
	other := statetest.Replicated("db", 1, func(s *warrenv1.Service) { s.Spec.Labels = service.GetSpec().GetLabels() })
	r := ServeTLS(t, NodeWithSubnet(FirstNode, "n1", 1), service, statetest.Revision(service), statetest.Task("t1", "web", 1, FirstNode),
		other, statetest.Revision(other), statetest.Task("t2", "db", 1, FirstNode),
		pushed("tools:1", "", OperatorRole), pushed("shop:1", "shop", StackDeployer), pushed("bank:1", "bank", StackDeployer))
	r.Agent(FirstNode, "n1", func(ask *warrenv1.OpenStream, stream AgentStream) {
		_ = stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Error{Error: "runs " + ask.GetExec().GetStart().GetDebugImage() + "!"}})
	})
	olga, dev := newImageUser(r, OperatorRole, "olga"), newImageUser(r, warrenv1.Role_ROLE_STACK_OPERATOR, "dev", "shop")
	for _, c := range []struct {
		user              imageUser
		task, image, want string
	}{
		{olga, "web", "tools:1", "runs tools:1@" + digest.FromString("tools:1").String()},
		{olga, "web", "shop:1", "has access to its nodes"},
		{dev, "db", "bank:1", "runs bank:1!"}, // the registry's image
		{dev, "db", "x@" + digest.FromString("bank:1").String(), "belongs to another stack"},
	} {
		exec, err := warrenv1connect.NewExecServiceClient(rpc.NewClient(c.user.client, r.URL())).ExecTask(t.Context())
		succeeds(t, err)
		_ = exec.Send(&warrenv1.ExecTaskRequest{Start: &warrenv1.ExecStart{Task: c.task, DebugImage: c.image}})
		_, err = exec.Receive()
		failsWith(t, err, c.want)
	}
}

func TestStackCannotReadImagesOfOtherStack(t *testing.T) {
	r, node := ServePushes(t)
	bank, shop := newImageUser(r, StackDeployer, "bank-ci", "bank"), newImageUser(r, StackDeployer, "shop-ci", "shop")
	image := RandomImage(t, 1000)
	sum := bank.mustPush("bank/db:1", image)
	manifest, _ := image.RawManifest()
	layers, _ := image.Layers()
	layerDigest, _ := layers[0].Digest()
	layer := layerDigest.String()
	private := digest.FromString("a layer from a private registry").String()
	node.Blobs[private] = []byte("a layer from a private registry")

	_, err := shop.images.GetImage(t.Context(), &warrenv1.GetImageRequest{Name: "bank/db:1"})
	Refused(t, err, connect.CodeNotFound)
	failsWith(t, shop.deploy("shop", Spec("shop_db", runsImage("any:1"+sum))), "of another stack")
	succeeds(t, bank.deploy("bank", Spec("bank_db", runsImage("bank/db:1"+sum))))

	// A manifest that is uploaded as a plain blob hides its layers behind an index.
	inner := fmt.Appendf(nil, `{"layers":[{"digest":%q}]}`, layer)
	index := fmt.Appendf(nil, `{"manifests":[{"mediaType":"application/vnd.oci.image.manifest.v1+json","digest":%q}]}`, digest.FromBytes(inner))
	vera := newImageUser(r, warrenv1.Role_ROLE_VIEWER, "vera")
	for _, c := range []struct {
		user         imageUser
		method, path string
		body         []byte
		want         int
	}{
		{shop, http.MethodGet, "/v2/bank/db/blobs/" + layer, nil, http.StatusForbidden},
		{shop, http.MethodGet, "/v2/shop/blobs/" + layer, nil, http.StatusNotFound},
		{shop, http.MethodGet, "/v2/shop/blobs/" + private, nil, http.StatusNotFound},
		{shop, http.MethodHead, "/v2/shop/blobs/" + layer, nil, http.StatusNotFound},
		{shop, http.MethodGet, "/v2/shop/manifests/" + sum[1:], nil, http.StatusNotFound},
		{shop, http.MethodPost, "/v2/shop/blobs/uploads/?from=bank/db&mount=" + layer, nil, http.StatusAccepted},
		{shop, http.MethodPost, "/v2/shop/blobs/uploads/?digest=" + layer, []byte("other data"), http.StatusBadRequest},
		{shop, http.MethodPut, "/v2/shop/manifests/1", manifest, http.StatusBadRequest},
		{shop, http.MethodPost, "/v2/shop/blobs/uploads/?digest=" + digest.FromBytes(inner).String(), inner, http.StatusCreated},
		{shop, http.MethodPut, "/v2/shop/manifests/1", index, http.StatusBadRequest},
		{shop, http.MethodGet, "/v2/shop/blobs/" + layer, nil, http.StatusNotFound},
		{bank, http.MethodGet, "/v2/bank/db/blobs/" + layer, nil, http.StatusOK},
		{bank, http.MethodPost, "/v2/bank/web/blobs/uploads/?from=bank/db&mount=" + layer, nil, http.StatusCreated},
		// Another client of the same stack has completed the upload.
		{bank, http.MethodPost, "/v2/bank/db/blobs/uploads/?digest=" + layer, nil, http.StatusCreated},
		{vera, http.MethodGet, "/v2/bank/db/blobs/" + layer, nil, http.StatusOK},
		{vera, http.MethodGet, "/v2/bank/db/blobs/" + private, nil, http.StatusNotFound},
	} {
		if answer, text := r.Send(c.user.client, c.method, c.path, c.body); answer.StatusCode != c.want {
			t.Errorf("%s %s: got %d %.200q, want %d", c.method, c.path, answer.StatusCode, text, c.want)
		}
	}

	// Whoever has the layers may push them, and run the image.
	shop.mustPush("shop/db:1", image)
	succeeds(t, shop.deploy("shop", Spec("shop_db", runsImage("shop/db:1"+sum))))
}

func TestStackCannotCompleteUploadOfOtherStack(t *testing.T) {
	r, _ := ServePushes(t)
	bank, shop := newImageUser(r, StackDeployer, "bank-ci", "bank"), newImageUser(r, StackDeployer, "shop-ci", "shop")
	data := []byte("a layer")
	sum := digest.FromBytes(data).String()
	upload, _ := r.Send(bank.client, http.MethodPost, "/v2/bank/blobs/uploads/?expect="+sum, nil)
	location := upload.Header.Get("Location")
	r.Send(bank.client, http.MethodPatch, location, data)
	stolen := strings.Replace(location, "/bank/", "/shop/", 1)
	if answer, text := r.Send(shop.client, http.MethodPut, stolen+"?digest="+sum, nil); answer.StatusCode != http.StatusBadRequest {
		t.Errorf("the other stack got %d %s", answer.StatusCode, text)
	}
	if answer, text := r.Send(bank.client, http.MethodPut, location+"?digest="+sum, nil); answer.StatusCode != http.StatusCreated {
		t.Errorf("the owner got %d %s", answer.StatusCode, text)
	}
}

func TestStackUsesButCannotChangeImageOfAllStacks(t *testing.T) {
	r, _ := ServePushes(t)
	olga, ci := newImageUser(r, OperatorRole, "olga"), newImageUser(r, StackDeployer, "ci", "redis", "library")
	sum := olga.mustPush("base:1", RandomImage(t, 10))
	olga.mustPush("redis:7", RandomImage(t, 10))
	succeeds(t, olga.create(Spec("cache", runsImage("redis:7"))))
	found, err := ci.images.GetImage(t.Context(), &warrenv1.GetImageRequest{Name: "base:1"})
	if image := found.GetEntry().GetImage(); err != nil || "@"+image.GetDigest() != sum || len(image.GetBlobs()) > 0 {
		t.Errorf("got %v, %v", found, err)
	}
	succeeds(t, ci.deploy("redis", Spec("redis_base", runsImage("base:1"+sum))))
	_, err = ci.images.DeleteImage(t.Context(), &warrenv1.DeleteImageRequest{Name: "redis:7", Force: true})
	failsWith(t, err, "other services or schedules use image redis:7")
	_, err = ci.images.DeleteImage(t.Context(), &warrenv1.DeleteImageRequest{Name: "library/base:1", Force: true})
	failsWith(t, err, "and not image library/base:1")
}

func TestImageSpaceOfStack(t *testing.T) {
	r, node := ServePushes(t)
	editCluster(r, func(c *warrenv1.ClusterSpec) { c.ImageSpaceBytes = 16 << 20 })
	bank, shop := newImageUser(r, StackDeployer, "bank-ci", "bank"), newImageUser(r, StackDeployer, "shop-ci", "shop")
	first := RandomImage(t, 3<<20)
	shop.mustPush("shop:1", first)
	const limited = "the images of stack shop are limited to 4MiB"
	failsWith(t, shop.push("shop:2", RandomImage(t, 2<<20)), limited)
	failsWith(t, shop.push("shop:2", RandomImage(t, 600<<10, 600<<10)), limited) // each layer alone fits
	shop.mustPush("shop:3", RandomImage(t, 100<<10))
	bank.mustPush("bank:1", RandomImage(t, 3<<20))

	// Data of an unknown size counts, too, and so do blobs that never become an image.
	upload, _ := r.Send(shop.client, http.MethodPost, "/v2/shop/blobs/uploads/", nil)
	body := io.MultiReader(bytes.NewReader(make([]byte, 2<<20)))
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodPatch, r.URL()+upload.Header.Get("Location"), body)
	response, err := shop.client.Do(request)
	succeeds(t, err)
	_ = response.Body.Close()
	node.Mu.Lock()
	if response.StatusCode != http.StatusForbidden || len(node.Uploads) > 0 {
		t.Errorf("got %d, and the node keeps %d uploads", response.StatusCode, len(node.Uploads))
	}
	node.Mu.Unlock()
	text := ""
	for i := 0; i < 9 && text == ""; i++ {
		data := bytes.Repeat([]byte{byte(i)}, 512<<10)
		_, text = r.Send(shop.client, http.MethodPost, "/v2/shop/blobs/uploads/?digest="+digest.FromBytes(data).String(), data)
	}
	if !strings.Contains(text, "the unfinished pushes of stack shop are limited to 4MiB") {
		t.Errorf("got %q", text)
	}

	setQuota := func(bytes uint64) {
		editCluster(r, func(c *warrenv1.ClusterSpec) {
			c.StackQuotas = map[string]*warrenv1.StackQuota{"shop": {ImageSpaceBytes: bytes}}
		})
	}
	setQuota(1 << 20)
	shop.mustPush("shop:same", first) // needs no more space
	setQuota(8 << 20)
	shop.mustPush("shop:2", RandomImage(t, 2<<20))
	list, err := shop.images.ListImages(t.Context(), &warrenv1.ListImagesRequest{})
	if stacks := list.GetStacks(); err != nil || len(stacks) != 1 || stacks[0].GetUsedBytes()>>20 != 5 || stacks[0].GetLimitBytes() != 8<<20 {
		t.Errorf("got %v, %v", list.GetStacks(), err)
	}
}

// Nodes do not know the tags of pushed images.
func TestServiceThatWaitsForImageGetsPush(t *testing.T) {
	r, _ := ServePushes(t)
	olga, ci := newImageUser(r, OperatorRole, "olga"), newImageUser(r, StackDeployer, "ci", "shop")
	for _, stack := range []string{"shop", "bank"} {
		succeeds(t, olga.deploy(stack, Spec(stack+"_web", runsImage("shop:1"), func(s *warrenv1.ServiceSpec) {
			s.Task.PreStart = []*warrenv1.Step{{Container: &warrenv1.ContainerSpec{Image: "shop:1"}}}
		})))
	}
	sum := ci.mustPush("shop:1", RandomImage(t, 10))
	s := r.Store.Snapshot()
	for service, want := range map[string]string{"shop_web": "shop:1" + sum, "bank_web": "shop:1"} {
		if got := specs.RevisionImages(s.Revision(s.ServiceByName(service).GetMeta().GetId(), 1)); !slices.Equal(got, []string{want, want}) {
			t.Errorf("%s has the images %q, want %s", service, got, want)
		}
	}
}

func TestSchedulesCountAsUsersOfImage(t *testing.T) {
	r, _ := ServePushes(t)
	olga := newImageUser(r, OperatorRole, "olga")
	for tag, use := range map[string]func(task *warrenv1.TaskSpec, sum string){
		"tag":    func(task *warrenv1.TaskSpec, _ string) { task.Container.Image = "report:tag" },
		"digest": func(task *warrenv1.TaskSpec, sum string) { task.Container.Image = "report" + sum },
		"step": func(task *warrenv1.TaskSpec, _ string) {
			task.PreStart = []*warrenv1.Step{{Container: &warrenv1.ContainerSpec{Image: "report:step"}}}
		},
	} {
		schedule := Nightly(func(s *warrenv1.ScheduleSpec) { s.Name = tag })
		use(schedule.GetJob().GetTask(), olga.mustPush("report:"+tag, RandomImage(t, 10)))
		_, err := olga.schedules.CreateSchedule(t.Context(), &warrenv1.CreateScheduleRequest{Spec: schedule})
		succeeds(t, err)
		_, err = olga.images.DeleteImage(t.Context(), &warrenv1.DeleteImageRequest{Name: "report:" + tag})
		Refused(t, err, connect.CodeFailedPrecondition, "in use by schedule "+tag+":")
	}
}
