package stackops_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/archives/filetree"
	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// deployWritable deploys the service shop_web, which can write to the file ./db with the given content.
func deployWritable(s *Server, content string) *warrenv1.DeployStackResponse {
	s.T.Helper()
	name := s.T.TempDir() + "/db"
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		s.T.Fatal(err)
	}
	tree, _ := filetree.Scan(s.T.Context(), name, true, nil)
	packed, err := tree.Pack(s.T.Context(), "shop", filetree.MaxInline, io.Discard)
	if err != nil {
		s.T.Fatal(err)
	}
	value, _ := proto.Marshal(packed)
	Must(s, s.Stacks.UploadStackValue, &warrenv1.UploadStackValueRequest{Kind: specs.FilesKind, Name: specs.FilesName("shop", "./db"), Value: value})
	return Must(s, s.Stacks.DeployStack, &warrenv1.DeployStackRequest{
		Name: "shop", Files: []*warrenv1.FilesDigest{{Path: "./db", Sha256: packed.GetSha256()}},
		Spec: &warrenv1.StackSpec{
			Folders: []*warrenv1.FolderSource{{Path: "./db", Source: name, Exists: true, File: true}},
			Services: []*warrenv1.ServiceSpec{Spec("shop_web", func(spec *warrenv1.ServiceSpec) {
				spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: name, Target: "/db"}}
			})},
		},
	})
}

func TestWrittenVolumeRestartsNothing(t *testing.T) {
	s := ServeSecrets(t)
	revision := func() uint64 { return s.Store.Snapshot().ServiceByName("shop_web").GetRevision() }
	deployWritable(s, "one")
	if deployWritable(s, "two"); revision() != 2 {
		t.Fatalf("revision %d after a change of the file", revision())
	}
	volume := s.Store.Snapshot().VolumeByName("shop_folder-db")
	id := volume.GetMeta().GetId()
	statetest.Put(t, s.Store, &warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: state.VolumeCopyID(id, "n1")}, VolumeId: id, NodeId: "n1", Written: true})
	if res := deployWritable(s, "three"); revision() != 2 || !res.GetFolders()[0].GetLeft() || len(res.GetFiles()) > 0 {
		t.Errorf("revision %d after %v", revision(), res)
	}
	back := &warrenv1.RollBackStackRequest{Name: "shop"}
	if res := Must(s, s.Stacks.RollBackStack, back); revision() != 2 || !res.GetFolders()[0].GetWritten() {
		t.Errorf("revision %d after the rollback %v", revision(), res)
	}

	statetest.Remove(t, s.Store, state.KeyOf(volume))
	deployed := Must(s, s.Stacks.DeployStack, &warrenv1.DeployStackRequest{Name: "shop", Spec: &warrenv1.StackSpec{
		Services: []*warrenv1.ServiceSpec{Spec("shop_web")},
	}})
	back.Deploy = deployed.GetStack().GetDeploy() - 1
	_, err := Call(s, s.Stacks.RollBackStack, back)
	Refused(t, err, connect.CodeFailedPrecondition, "which had the data of ./db, was deleted")
}

// Otherwise a user could name the volume in a schedule first, and get the folder with a later deploy.
func TestFolderAvoidsVolumeNameOfSchedule(t *testing.T) {
	s := ServeSecrets(t)
	Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: Nightly(func(spec *warrenv1.ScheduleSpec) {
		spec.GetJob().Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "shop_folder-db", Target: "/db"}}
	})})
	if volume := deployWritable(s, "one").GetFolders()[0].GetFolder().GetVolume(); volume != "shop_folder-db-2" {
		t.Errorf("the folder has the volume %s", volume)
	}
}

func TestOnlyManagersSetFolderOfVolume(t *testing.T) {
	_, err := ServeSecrets(t).Deploy(&warrenv1.DeployStackRequest{Name: "shop", Spec: &warrenv1.StackSpec{
		Volumes: []*warrenv1.VolumeSpec{{Name: "shop_etc", Folder: &warrenv1.VolumeFolder{Path: "/etc", NodePath: "/etc"}}},
	}})
	Refused(t, err, connect.CodeInvalidArgument, "only the managers set it")
}

// updateMount sends a service back through Docker's API with another first mount.
func updateMount(s *Server, m mount.Mount) (*warrenv1.Mount, string) {
	s.T.Helper()
	var read swarm.Service
	s.Docker(http.MethodGet, "/services/shop_web", "", &read)
	read.Spec.TaskTemplate.ContainerSpec.Mounts[0] = m
	body, _ := json.Marshal(read.Spec)
	var answer swarm.ServiceUpdateResponse
	update := fmt.Sprintf("/services/shop_web/update?version=%d", read.Version.Index)
	if status := s.Docker(http.MethodPost, update, string(body), &answer); status != http.StatusOK {
		s.T.Fatalf("got status %d", status)
	}
	return s.Store.Snapshot().ServiceByName("shop_web").GetSpec().GetTask().GetContainer().GetMounts()[0], strings.Join(answer.Warnings, "\n")
}

func TestDockerDeploysTheSameFiles(t *testing.T) {
	s := ServeSecrets(t)
	deployWritable(s, "one")
	m, warnings := updateMount(s, mount.Mount{Type: mount.TypeBind, Source: "/ci/build/db", Target: "/db"})
	if revision := s.Store.Snapshot().ServiceByName("shop_web").GetRevision(); revision != 1 || !strings.Contains(warnings, "keep the files of ./db") {
		t.Errorf("got revision %d with the mount %v, and the warnings %q", revision, m, warnings)
	}
	m, _ = updateMount(s, mount.Mount{Type: mount.TypeVolume, Source: "other", Target: "/db", VolumeOptions: &mount.VolumeOptions{NoCopy: true}})
	if m.GetSource() != "other" || m.GetPath() != "" || m.GetVolume().GetFolder() != nil || m.GetVolume().GetFiles() != "" {
		t.Errorf("got %v for another volume", m)
	}
}

func TestFolderOfNodeIsHostAccess(t *testing.T) {
	s := ServeSecrets(t)
	s.ReserveHostAccess()
	s.As(warrenv1.Role_ROLE_OPERATOR)
	_, err := s.Deploy(&warrenv1.DeployStackRequest{Name: "shop", AllowWaiting: true, Spec: &warrenv1.StackSpec{
		Folders: []*warrenv1.FolderSource{{Path: "/mnt/bank", Source: "/mnt/bank"}},
		Services: []*warrenv1.ServiceSpec{Spec("shop_web", func(spec *warrenv1.ServiceSpec) {
			spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/mnt/bank", Target: "/a"}}
		})},
	}})
	Refused(t, err, connect.CodePermissionDenied, "bind mount /mnt/bank")

	// The volume of a removed stack has no service that would refuse a restore.
	folder := &warrenv1.VolumeFolder{Path: "/mnt/bank", NodePath: "/mnt/bank"}
	statetest.Put(t, s.Store, &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v"}, Spec: &warrenv1.VolumeSpec{Name: "bank", Folder: folder}})
	restore := state.New(time.Now())
	restore.Create(&warrenv1.VolumeCopy{
		Meta: &warrenv1.Meta{Id: state.VolumeCopyID("v", "n1")}, VolumeId: "v", VolumeName: "bank", NodeId: "n1",
		Hold: &warrenv1.VolumeHold{Operation: warrenv1.VolumeOperation_VOLUME_OPERATION_RESTORE},
	})
	err = requests.CheckRights(caller.With(t.Context(), s.Caller), s.Store.Snapshot(), restore)
	if err == nil || !strings.Contains(err.Error(), "needs access to /mnt/bank") {
		t.Errorf("got %v for a restore", err)
	}
}
