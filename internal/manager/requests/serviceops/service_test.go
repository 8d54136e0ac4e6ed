package serviceops_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
	"buf.build/go/protovalidate"
	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestCreateServiceStoresFirstRevision(t *testing.T) {
	s := Serve(t)
	res := Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web")})
	got := res.GetService()
	if got.GetMeta().GetVersion() == 0 || got.GetRevision() != 1 || !proto.Equal(got.GetSpec(), Spec("web")) {
		t.Errorf("answered %v", got)
	}
	kept := s.Store.Snapshot().Revision(got.GetMeta().GetId(), 1)
	if !proto.Equal(kept.GetTask(), got.GetSpec().GetTask()) {
		t.Errorf("revision %v", kept)
	}
}

func TestCreateServiceFailsIfNameTaken(t *testing.T) {
	s := Serve(t, statetest.Replicated("web", 1), statetest.Replicated("old", 1, func(s *warrenv1.Service) { s.Removing = true }))
	_, err := Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web")})
	Refused(t, err, connect.CodeAlreadyExists, "service web already exists", "warrenctl service update web")
	_, err = Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("old")})
	Refused(t, err, connect.CodeFailedPrecondition, "still being removed", "wait")
}

func TestCreateServiceFailsIfNameTakenDuringCall(t *testing.T) {
	s := Serve(t)
	s.Proposer.Before = func() { statetest.Put(t, s.Store, statetest.Replicated("web", 1)) }
	_, err := Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web")})
	Refused(t, err, connect.CodeAlreadyExists)
}

func TestCreateServiceRefusesInvalidSpecs(t *testing.T) {
	s := Serve(t)
	for _, c := range []struct {
		name  string
		edit  func(*warrenv1.ServiceSpec)
		field string
		words string
	}{
		{"name", func(s *warrenv1.ServiceSpec) { s.Name = "We b" }, "spec.name", "1 to 63 characters"},
		{"no mode", func(s *warrenv1.ServiceSpec) { s.Mode = nil }, "spec.mode", "required"},
		{"no image", func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "" }, "spec.task.container.image", "must not be empty"},
		{"image with capitals", func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "Nginx" }, "spec.task.container.image", `write "nginx"`},
		{"reservation above the limit", func(s *warrenv1.ServiceSpec) {
			s.Task.Limits = &warrenv1.Resources{MemoryBytes: 32 << 20}
			s.Task.Reservations = &warrenv1.Resources{MemoryBytes: 64 << 20}
		}, "spec.task.reservations.memory_bytes", "raise the limit or reserve less"},
		{"image with a scheme", func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "https://r.example/a" }, "spec.task.container.image", `write "r.example/a"`},
		{"invalid image", func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "a b" }, "spec.task.container.image", "NAME[:TAG]"},
		{"constraint", func(s *warrenv1.ServiceSpec) {
			s.Placement = &warrenv1.Placement{Constraints: []string{"node.id==a", "node.label.x==1"}}
		}, "spec.placement.constraints[1]", "node.labels.x"},
		{"empty group", func(s *warrenv1.ServiceSpec) { s.Task.Container.Groups = []string{"audio", ""} }, "spec.task.container.groups[1]", "must not be empty"},
		{"relative workdir", func(s *warrenv1.ServiceSpec) { s.Task.Container.Workdir = "srv" }, "spec.task.container.workdir", "absolute path"},
		{"zero byte", func(s *warrenv1.ServiceSpec) { s.Task.Container.Args = []string{"a", "b\x00c"} }, "spec.task.container.args[1]", "zero byte"},
		{"hostname of two lines", func(s *warrenv1.ServiceSpec) { s.Task.Container.Hostname = "web\n10.0.0.1 bank" }, "spec.task.container.hostname", "letters, digits"},
		{"hostname with an unknown template", func(s *warrenv1.ServiceSpec) { s.Task.Container.Hostname = "{{.Slot}}" }, "spec.task.container.hostname", "{{.Task.Slot}}"},
		{"two mounts with one target", func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Mounts = []*warrenv1.Mount{
				{Type: warrenv1.MountType_MOUNT_TYPE_TMPFS, Target: "/a"}, {Type: warrenv1.MountType_MOUNT_TYPE_TMPFS, Target: "/b/../a/"},
			}
		}, "spec.task.container.mounts[1].target", "two mounts have the target /a"},
		{"mount over /", func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_TMPFS, Target: "/.."}}
		}, "spec.task.container.mounts[0].target", "not / itself"},
		{"soft ulimit above the hard one", func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Ulimits = []*warrenv1.Ulimit{{Name: "nofile", Soft: -1, Hard: 1024}}
		}, "spec.task.container.ulimits[0].soft", "above the hard limit"},
		{"ulimit twice", func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Ulimits = []*warrenv1.Ulimit{{Name: "core", Soft: 1, Hard: 1}, {Name: "core", Soft: 2, Hard: -1}}
		}, "spec.task.container.ulimits[1].name", "appears twice"},
		{"unknown template in env", func(s *warrenv1.ServiceSpec) { s.Task.Container.Env = []string{"A={{.Task.Colour}}"} }, "spec.task.container.env[0]", "{{.Task.Slot}}"},
		{"unknown template in a mount", func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/{{.Node.Name}}", Target: "/data"}}
		}, "spec.task.container.mounts[0].source", "{{.Node.Hostname}}"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web", c.edit)})
			Refused(t, err, connect.CodeInvalidArgument, c.field+": ", c.words)
			var ce *connect.Error
			errors.As(err, &ce)
			var fields []string
			for _, d := range ce.Details() {
				if v, err := connectproto.UnmarshalErrorDetail(d); err == nil {
					for _, violation := range v.(*validate.Violations).GetViolations() {
						fields = append(fields, protovalidate.FieldPathString(violation.GetField()))
					}
				}
			}
			if !slices.Equal(fields, []string{c.field}) {
				t.Errorf("got violations of %v", fields)
			}
		})
	}
	for range s.Store.Snapshot().Services() {
		t.Error("a refused service was stored")
	}
}

// A stored service may break a validation rule that is newer than the service. An update may leave
// the invalid field as it is, but may not set another invalid value.
func TestUpdateServiceMayKeepOldInvalidField(t *testing.T) {
	wrong := func(s *warrenv1.ServiceSpec) { s.Task.Container.CapAdd = []string{"nonsense"} }
	stored := statetest.Replicated("web", 2, func(s *warrenv1.Service) { s.Spec = Spec("web", wrong) })
	s := Serve(t, stored, &warrenv1.Revision{
		Meta: &warrenv1.Meta{Id: state.RevisionID(stored.GetMeta().GetId(), stored.GetRevision())}, ServiceId: stored.GetMeta().GetId(),
		Number: stored.GetRevision(), Task: stored.GetSpec().GetTask(),
	})
	_, err := Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("new", wrong)})
	Refused(t, err, connect.CodeInvalidArgument, "spec.task.container.cap_add[0]: nonsense is not a Linux capability")
	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web", wrong, func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "nginx:2" })})
	_, err = Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web", func(s *warrenv1.ServiceSpec) { s.Task.Container.CapAdd = []string{"more"} })})
	Refused(t, err, connect.CodeInvalidArgument, "more is not a Linux capability")
	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web")})
	Must(s, s.Services.RollBackService, &warrenv1.RollBackServiceRequest{Ref: "web", Revision: stored.GetRevision()})
}

func TestCreateServiceWarnsIfNoNodeFits(t *testing.T) {
	s := Serve(t, statetest.Node("n1"))
	create := func(name string, p *warrenv1.Placement) []string {
		return Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec(name, func(s *warrenv1.ServiceSpec) { s.Placement = p })}).GetWarnings()
	}
	if got := create("fits", &warrenv1.Placement{Constraints: []string{"node.hostname==n1"}}); len(got) > 0 {
		t.Errorf("got warnings %q", got)
	}
	got := create("fits-not", &warrenv1.Placement{Constraints: []string{"node.hostname==n2", "node.id==n1"}, Platforms: []string{"linux/arm64"}})
	if len(got) != 2 || !strings.Contains(got[0], "node.hostname==n2") || !strings.Contains(got[1], "linux/arm64") {
		t.Errorf("got warnings %q", got)
	}
}

func TestRevisionContainsPlatformsOfImage(t *testing.T) {
	s := Serve(t, statetest.Node("n1"), statetest.Node("a1", func(n *warrenv1.Node) { n.Facts.Arch = "arm64" }))
	put := func(image string, env []string, platforms ...string) (*warrenv1.Service, []string) {
		written := Spec("web", func(s *warrenv1.ServiceSpec) {
			s.Mode = &warrenv1.ServiceSpec_Global{Global: &warrenv1.GlobalMode{}}
			s.Task.Container.Image, s.Task.Container.Env = image, env
			if len(platforms) > 0 {
				s.Placement = &warrenv1.Placement{ImagePlatforms: platforms}
			}
		})
		if s.Store.Snapshot().ServiceByName("web") == nil {
			res := Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: written})
			return res.GetService(), res.GetWarnings()
		}
		res := Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: written})
		return res.GetService(), res.GetWarnings()
	}
	want := func(revision uint64, platforms ...string) {
		t.Helper()
		now := s.Store.Snapshot()
		service := now.ServiceByName("web")
		if service.GetRevision() != revision || service.GetSpec().GetPlacement() != nil {
			t.Errorf("got revision %d and placement %v, want revision %d", service.GetRevision(), service.GetSpec().GetPlacement(), revision)
		}
		if got := now.Revision(service.GetMeta().GetId(), revision).GetImagePlatforms(); !slices.Equal(got, platforms) {
			t.Errorf("revision %d: got platforms %v, want %v", revision, got, platforms)
		}
	}
	put("a", nil)
	want(1)
	if _, warnings := put("a", nil, "linux/amd64"); len(warnings) != 1 || warnings[0] != "the image exists only for linux/amd64: 1 of 2 nodes have another platform and run no task" {
		t.Errorf("got warnings %q", warnings)
	}
	want(1, "linux/amd64")
	put("a", []string{"A=B"}) // the same image
	want(2, "linux/amd64")
	put("b", nil) // a client that does not know the platforms
	want(3)
	put("c", nil, "linux/arm64", "linux/amd64")
	want(4, "linux/arm64", "linux/amd64")
	Must(s, s.Services.RollBackService, &warrenv1.RollBackServiceRequest{Ref: "web", Revision: 1})
	want(1, "linux/amd64")
	if _, warnings := put("d", nil, "linux/s390x"); len(warnings) != 1 || !strings.Contains(warnings[0], "only for linux/s390x, and no node has this platform") {
		t.Errorf("got warnings %q", warnings)
	}
}

func TestUpdateServiceCreatesRevisionOnlyForNewTemplate(t *testing.T) {
	s := Serve(t)
	created := Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web")}).GetService()
	update := func(edit func(*warrenv1.ServiceSpec)) *warrenv1.Service {
		return Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web", edit)}).GetService()
	}
	same := update(func(*warrenv1.ServiceSpec) {})
	if same.GetMeta().GetVersion() != created.GetMeta().GetVersion() {
		t.Errorf("an equal spec was written")
	}
	labelled := update(func(s *warrenv1.ServiceSpec) { s.Labels = map[string]string{"a": "b"} })
	if labelled.GetRevision() != 1 || labelled.GetMeta().GetVersion() == created.GetMeta().GetVersion() {
		t.Errorf("labels: revision %d, version %d", labelled.GetRevision(), labelled.GetMeta().GetVersion())
	}
	changed := update(func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "nginx:1.28" })
	if kept := s.Store.Snapshot().Revision(changed.GetMeta().GetId(), 2); changed.GetRevision() != 2 || kept.GetTask().GetContainer().GetImage() != "nginx:1.28" {
		t.Errorf("image: revision %d, kept %v", changed.GetRevision(), kept)
	}
	scaled := Must(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "web", Replicas: 7}).GetService()
	if scaled.GetRevision() != 2 || scaled.GetSpec().GetReplicated().GetReplicas() != 7 {
		t.Errorf("after scaling: %v", scaled)
	}
}

func TestUpdateServiceCannotChangeNameOrMode(t *testing.T) {
	s := Serve(t, statetest.Replicated("web", 1), statetest.Global("agent"), statetest.Replicated("old", 1, func(s *warrenv1.Service) { s.Removing = true }))
	_, err := Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("webs")})
	Refused(t, err, connect.CodeInvalidArgument, "spec.name: ", "cannot be changed")
	_, err = Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "agent", Spec: Spec("agent")})
	Refused(t, err, connect.CodeInvalidArgument, "spec.mode: ", "remove the service")
	_, err = Call(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "agent", Replicas: 2})
	Refused(t, err, connect.CodeFailedPrecondition, "global")
	_, err = Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "old", Spec: Spec("old")})
	Refused(t, err, connect.CodeFailedPrecondition, "being removed")
}

func TestUpdateServiceRefusesOutdatedVersion(t *testing.T) {
	s := Serve(t)
	read := Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web")}).GetService().GetMeta().GetVersion()
	// This change happens between the handler's read and its write.
	s.Proposer.Before = func() {
		transaction := state.New(time.Now())
		state.Update(transaction, s.Store.Snapshot().ServiceByName("web"), func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{"a": "b"} })
		statetest.Commit(t, s.Proposer.Proposer, transaction)
	}
	_, err := Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{
		Ref: "web", Version: read, Spec: Spec("web", func(s *warrenv1.ServiceSpec) { s.Task.Force = 1 }),
	})
	now := s.Store.Snapshot().ServiceByName("web").GetMeta().GetVersion()
	Refused(t, err, connect.CodeAborted, fmt.Sprintf("changed since version %d (now %d): get the current version", read, now))
}

func TestUpdateServiceSucceedsAfterWriteByManager(t *testing.T) {
	s := Serve(t)
	created := Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web")}).GetService().GetMeta().GetVersion()
	address := func() {
		transaction := state.New(time.Now())
		state.Update(transaction, s.Store.Snapshot().ServiceByName("web"), func(s *warrenv1.Service) {
			s.Endpoint = &warrenv1.ServiceEndpoint{Vip: "10.224.0.1"}
			s.WrittenAt = max(s.GetWrittenAt(), created)
		})
		statetest.Commit(t, s.Proposer.Proposer, transaction)
	}
	address()
	address()
	labelled := func(label string) *warrenv1.ServiceSpec {
		return Spec("web", func(s *warrenv1.ServiceSpec) { s.Labels = map[string]string{"is": label} })
	}
	updated := Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Version: created, Spec: labelled("first")}).GetService()
	if updated.GetEndpoint().GetVip() == "" || updated.GetWrittenAt() != 0 {
		t.Errorf("after the update: %v", updated)
	}
	_, err := Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Version: created, Spec: labelled("second")})
	Refused(t, err, connect.CodeAborted, "get the current version")
}

func TestScaleServiceRetriesAfterConflict(t *testing.T) {
	s := Serve(t, statetest.Replicated("web", 1))
	s.Proposer.Before = func() {
		transaction := state.New(time.Now())
		state.Update(transaction, s.Store.Snapshot().ServiceByName("web"), func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{"a": "b"} })
		statetest.Commit(t, s.Proposer.Proposer, transaction)
	}
	scaled := Must(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "web", Replicas: 5}).GetService()
	if scaled.GetSpec().GetReplicated().GetReplicas() != 5 || scaled.GetSpec().GetLabels()["a"] != "b" {
		t.Errorf("one of two concurrent changes is lost: %v", scaled.GetSpec())
	}
}

func TestFindServiceByNameOrID(t *testing.T) {
	withID := func(id string) func(*warrenv1.Service) { return func(s *warrenv1.Service) { s.Meta.Id = id } }
	s := Serve(t, statetest.Replicated("web", 1, withID("aab2222222222222")), statetest.Replicated("aab", 1, withID("cc22222222222222")),
		statetest.Replicated("db", 1, withID("aac2222222222222")))
	for ref, want := range map[string]string{"web": "web", "aab2222222222222": "web", "aab2": "web", "aab": "aab", "c": "aab"} {
		if got := Must(s, s.Services.GetService, &warrenv1.GetServiceRequest{Ref: ref}).GetEntry().GetService().GetSpec().GetName(); got != want {
			t.Errorf("%s is %s, want %s", ref, got, want)
		}
	}
	_, err := Call(s, s.Services.GetService, &warrenv1.GetServiceRequest{Ref: "aa"})
	Refused(t, err, connect.CodeInvalidArgument, "ambiguous", "aab2222222222222 (web)", "aac2222222222222 (db)")
	_, err = Call(s, s.Services.GetService, &warrenv1.GetServiceRequest{Ref: "nope"})
	Refused(t, err, connect.CodeNotFound, `no service has the name or id "nope"`, "warrenctl service ls")
}

func TestWatchServiceUntilRemoved(t *testing.T) {
	s := Serve(t, statetest.Replicated("web", 1), statetest.Replicated("db", 1))
	stream, err := rpctest.Read(s.Services.WatchService(t.Context(), &warrenv1.WatchServiceRequest{Ref: "web"}))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	next := func() *warrenv1.WatchServiceResponse {
		t.Helper()
		if !stream.Receive() {
			t.Fatalf("the stream ended: %v", stream.Err())
		}
		return stream.Msg()
	}
	if p := next().GetProgress(); p.GetDesired() != 1 || p.GetRunning() != 0 || p.GetConverged() {
		t.Errorf("first message: %v", p)
	}
	statetest.Put(t, s.Store, statetest.Task("d1", "db", 1, "n1"), statetest.Task("t1", "web", 1, "n1"))
	if p := next().GetProgress(); p.GetRunning() != 1 || !p.GetConverged() || len(p.GetSlots()) != 1 {
		t.Errorf("after the task started: %v", p)
	}
	Must(s, s.Services.DeleteService, &warrenv1.DeleteServiceRequest{Ref: "web"})
	if m := next(); !m.GetService().GetRemoving() || m.GetRemoved() {
		t.Errorf("after the removal started: %v", m)
	}
	snapshot := s.Store.Snapshot()
	transaction := state.New(time.Now())
	transaction.Delete(snapshot.Task("t1"))
	transaction.Delete(snapshot.Service("web"))
	statetest.Commit(t, s.Proposer.Proposer, transaction)
	if m := next(); !m.GetRemoved() || m.GetService().GetSpec().GetName() != "web" {
		t.Errorf("after the service was deleted: %v", m)
	}
	if stream.Receive() || stream.Err() != nil {
		t.Errorf("after the last message: %v, %v", stream.Msg(), stream.Err())
	}
}
