package restoreops_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/requests/scheduleops"
	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	down  = warrenv1.NodeState_NODE_STATE_DOWN
	ready = warrenv1.NodeState_NODE_STATE_READY
)

type edit = func(*warrenv1.ServiceSpec)

func service(name, image string, edits ...edit) *warrenv1.ServiceSpec {
	return Spec("shop_"+name, append([]edit{func(s *warrenv1.ServiceSpec) {
		s.GetReplicated().Replicas, s.Task.Container.Image = 1, image
		s.Update = &warrenv1.UpdatePolicy{Monitor: durationpb.New(time.Millisecond)}
	}}, edits...)...)
}

func needs(name string, condition warrenv1.DependencyCondition) edit {
	return func(s *warrenv1.ServiceSpec) {
		s.DependsOn = append(s.DependsOn, &warrenv1.Dependency{Service: "shop_" + name, Condition: condition})
	}
}

func mounts(source string) edit {
	return func(s *warrenv1.ServiceSpec) {
		m := &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: source, Target: "/" + path.Base(source)}
		if path.IsAbs(source) {
			m.Type = warrenv1.MountType_MOUNT_TYPE_BIND
		}
		s.Task.Container.Mounts = append(s.Task.Container.Mounts, m)
	}
}

func dumps(s *warrenv1.ServiceSpec) {
	s.Backup = &warrenv1.ServiceBackup{Command: []string{"dump"}, RestoreCommand: []string{"loaded"}, CommandMounts: []string{"/data"}}
}

// shop returns a stack with a database. Its image and its secret have the given version.
func shop(version string, edits ...edit) *warrenv1.DeployStackRequest {
	return StackOf("key"+version, service("db", "db:"+version, append([]edit{WithKey}, edits...)...))
}

func withWeb(version string, more ...*warrenv1.ServiceSpec) *warrenv1.DeployStackRequest {
	return StackOf("key"+version, append(more, service("db", "db:"+version, WithKey), service("web", "web:"+version, needs("db", 0)))...)
}

func deployed(t *testing.T, req *warrenv1.DeployStackRequest, hosts ...string) (*cluster, *backup) {
	t.Helper()
	c := newCluster(t, hosts...)
	c.deploy(req)
	return c, c.backUp()
}

func from() *request {
	return &request{Backup: &warrenv1.BackupChoice{From: &warrenv1.BackupSource{To: "/backups", Passphrase: "a long passphrase"}}}
}

func fail() error { return errors.New("the disk is broken") }

func TestRestoreReturnsDeployAndData(t *testing.T) {
	c, b := deployed(t, withWeb("1"), "a")
	if !bytes.Equal(b.content, c.backUp().content) {
		t.Error("equal content has other bytes")
	}
	c.deploy(withWeb("2", service("later", "later", mounts("shop_later"))))
	if res := c.restore(b, &request{DryRun: true}); !res.GetReplaces() || res.GetParts()[0].GetNode() != "a" {
		t.Errorf("dry run: %v", res)
	}
	c.wantStarts()
	c.on("undo", func() error {
		s := c.await("a task explains its wait", func(s state.Snapshot) bool {
			return strings.Contains(fmt.Sprint(slices.Collect(s.Tasks())), "WAITS_FOR_RESTORE")
		})
		contains(t, condition.New(s, time.Now()).OfStack(s.Stack("shop")), "being restored")
		_, err := c.h.Stacks.DeployStack(c.ctx(), withWeb("3"))
		contains(t, err, "being restored")
		_, err = c.h.Stacks.DeleteStack(c.ctx(), &warrenv1.DeleteStackRequest{Name: "shop"})
		contains(t, err, "being restored")
		return nil
	})
	res := c.restore(b, &request{})
	s := c.await("web runs", func(s state.Snapshot) bool { return progress.Summary(s, s.ServiceByName("shop_web")).GetRunning() == 1 })
	c.wantStarts("shop_db.1 db:1 a old", "shop_web.1 web:1 a")
	db := s.ServiceByName("shop_db")
	if res.GetUndoBackup() != "undo" || !slices.Equal(c.undone, []string{"new"}) || c.keyOf(db) != "key1" || s.VolumeByName("shop_later") == nil {
		t.Errorf("undo %q of %q, key %q", res.GetUndoBackup(), c.undone, c.keyOf(db))
	}
	if to := changes.Target(s, db, db.GetRevision()); to != nil {
		t.Errorf("a rollback would start %v", to)
	}
	c.wantClean()
	if starts := c.deploy(withWeb("1")); len(starts) > 0 {
		t.Errorf("the unchanged files have started %q", starts)
	}
	contains(t, c.deploy(withWeb("3")), "shop_db.1 db:3 a old")
}

func TestRestoreOnlyData(t *testing.T) {
	c, b := deployed(t, withWeb("1"), "a")
	c.deploy(withWeb("2"))
	c.restore(b, &request{Volume: "shop_data", NoBackup: true}, "from deploy 1")
	c.wantStarts("shop_db.1 db:2 a old")
	c.fill("newer")
	c.restore(b, &request{DataOnly: true})
	contains(t, c.settle(), "shop_db.1 db:2 a old", "shop_web.1 web:2 a")
	contains(t, c.undone, "[newer]")
	c.refused(b, &request{Volume: "other"}, "has no data of other")
}

func TestRestoreOfCrashingService(t *testing.T) {
	c, b := deployed(t, shop("1"), "a")
	c.h.Stacks.DeployStack(c.ctx(), shop("2", func(s *warrenv1.ServiceSpec) {
		s.Task.Container.Image, s.Update.FailureAction = "broken", warrenv1.FailureAction_FAILURE_ACTION_PAUSE
	}))
	c.await("the update fails", func(s state.Snapshot) bool { return rolloutpolicy.PausedByFailure(s.ServiceByName("shop_db")) })
	paused := c.backUp()
	c.restore(b, &request{})
	if starts := c.settle(); slices.Contains(starts, "shop_db.1 broken a old") || !slices.Contains(starts, "shop_db.1 db:1 a old") {
		t.Errorf("started %q", starts)
	}
	// This backup has the revision that worked, which uses an older version of the secret.
	empty := newCluster(t, "x")
	empty.restore(paused, from())
	empty.wantStarts("shop_db.1 db:1 x old")
	contains(t, empty.keyOf(empty.Store.Snapshot().ServiceByName("shop_db")), "key1")
}

func TestFailureBeforeCommitChangesNothing(t *testing.T) {
	for _, step := range []string{"command", "stage", "undo"} {
		for _, how := range []string{"failure", "cancel", "new leader"} {
			t.Run(step+"/"+how, func(t *testing.T) {
				c, b := deployed(t, shop("1", dumps), "a")
				c.deploy(shop("2"))
				ctx, cancel := context.WithCancel(c.ctx())
				defer cancel()
				c.on(step, map[string]func() error{
					"failure": fail, "cancel": func() error { cancel(); return nil },
					"new leader": func() error { c.lead(); c.wantClean(); return nil },
				}[how])
				if _, err := c.try(ctx, b, &request{}); err == nil {
					t.Fatal("the restore has succeeded")
				}
				c.wantClean()
				starts := slices.DeleteFunc(c.settle(), func(s string) bool { return strings.HasPrefix(s, "restore-") })
				if want := map[string][]string{"undo": {"shop_db.1 db:2 a new"}}[step]; !slices.Equal(starts, want) {
					t.Errorf("started %q, want %q", starts, want)
				}
				c.step("read", func() {
					if how != "new leader" && len(c.staged) > 0 || c.data["a:shop_data"] != "new" {
						t.Errorf("staged %v, data %v", c.staged, c.data)
					}
				})
			})
		}
	}
}

// commit runs a restore whose leader is lost after the commit.
func (c *cluster) commit(b *backup, req *request) {
	c.resign()
	ctx, cancel := context.WithCancel(c.ctx())
	var restoring sync.WaitGroup
	restoring.Go(func() { c.try(ctx, b, req) })
	c.await("commit", func(s state.Snapshot) bool { return s.Stack("shop").GetRestore().GetCommitted() })
	cancel()
	restoring.Wait()
}

func TestNextLeaderCompletesRestoreWhenNodeReturns(t *testing.T) {
	for _, volume := range []string{"", "shop_data"} {
		c, b := deployed(t, shop("1"), "a")
		c.commit(b, &request{Volume: volume})
		c.setNode("a", down)
		c.lead()
		s := c.await("a problem", func(s state.Snapshot) bool { return s.Stack("shop").GetRestore().GetProblem() != "" })
		contains(t, condition.New(s, time.Now()).OfStack(s.Stack("shop")), "node a has volume shop_data, and is down", "stack restore shop")
		contains(t, slices.Collect(s.VolumeCopies("")), "OPERATION_RESTORE")
		c.setNode("a", ready)
		c.wantStarts("shop_db.1 db:1 a old")
		c.wantClean()
	}
}

func TestIncompleteRestoreCanBeReplacedOrRemoved(t *testing.T) {
	c, b := deployed(t, shop("1"), "a", "b")
	c.on("finish", fail)
	c.refused(b, &request{}, "incomplete", "the disk is broken")
	c.setNode("a", down)
	c.on("stage", fail)
	c.refused(b, &request{}, "the disk is broken")
	if !c.Store.Snapshot().Stack("shop").GetRestore().GetWholeStack() {
		t.Fatal("tasks can start on partly restored data")
	}
	c.await("the incomplete copy disappears", func(s state.Snapshot) bool { return len(slices.Collect(s.VolumeCopies(""))) == 1 })
	c.on("", nil)
	c.restore(b, &request{})
	c.wantStarts("shop_db.1 db:1 b old")
	c.on("finish", fail)
	c.refused(b, &request{}, "incomplete")
	if _, err := c.h.Stacks.DeleteStack(c.ctx(), &warrenv1.DeleteStackRequest{Name: "shop"}); err != nil {
		t.Fatal(err)
	}
	c.wantClean()
	c.wantStarts()
}

func TestRestoreAfterLossOfNode(t *testing.T) {
	c, b := deployed(t, shop("1", mounts("shop_log"), mounts("shop_cache"), mounts("/srv/shop"), func(s *warrenv1.ServiceSpec) {
		s.Backup = &warrenv1.ServiceBackup{SkippedMounts: []string{"/shop_cache"}}
		s.Placement = &warrenv1.Placement{Constraints: []string{"node.hostname != b"}}
	}), "a", "b", "c")
	c.setNode("a", down)
	c.on("undo", func() error { c.setNode("a", ready); return nil })
	c.refused(b, &request{}, "has returned")
	c.wantStarts()
	c.await("the incomplete copies disappear", func(s state.Snapshot) bool { return len(slices.Collect(s.VolumeCopies(""))) == 3 })
	c.on("", nil)
	c.setNode("a", down)
	c.restore(b, &request{}, "node a is down")
	c.wantStarts("shop_db.1 db:1 c old")
	contains(t, c.data, "c:shop_log:old", "c:/srv/shop:old", "a:shop_data:new")
	for old := range c.Store.Snapshot().VolumeCopiesByNode(nodeID("a")) {
		if !old.GetSuperseded() || old.GetDeleting() {
			t.Errorf("old copy: %v", old)
		}
	}
}

func TestRestoreChoosesNodeThatFits(t *testing.T) {
	large := func(s *warrenv1.ServiceSpec) { s.Task.Reservations = &warrenv1.Resources{MemoryBytes: 5 << 30} }
	c, b := deployed(t, shop("1", large), "a", "b")
	c.deploy(&warrenv1.DeployStackRequest{Name: "other", Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{service("x", "x", large)}}})
	c.write(func(s state.Snapshot, t *state.Transaction) { t.Delete(s.Node(nodeID("a"))) })
	c.await("the copy is gone", func(s state.Snapshot) bool { return len(slices.Collect(s.VolumeCopies(""))) == 0 })
	c.refused(b, &request{}, "node b has no room", "--node b")
	c.restore(b, &request{Node: "b"})
	c.h.Stacks.DeleteStack(c.ctx(), &warrenv1.DeleteStackRequest{Name: "other"})
	c.wantStarts("shop_db.1 db:1 b old")
}

func TestRestoreAfterRemovalOfStack(t *testing.T) {
	c, b := deployed(t, shop("1"), "a")
	for _, volumes := range []bool{false, true} {
		c.fill("new")
		c.h.Stacks.DeleteStack(c.ctx(), &warrenv1.DeleteStackRequest{Name: "shop", Volumes: volumes})
		c.settle()
		if res := c.restore(b, &request{}); res.GetReplaces() == volumes {
			t.Errorf("volumes deleted: %t, replaces: %t", volumes, res.GetReplaces())
		}
		c.wantStarts("shop_db.1 db:1 a old")
	}
}

func TestRestoreIntoEmptyCluster(t *testing.T) {
	req := shop("1", func(s *warrenv1.ServiceSpec) { s.GetReplicated().Replicas = 2 })
	req.Spec.Schedules = []*warrenv1.ScheduleSpec{Nightly()}
	for _, name := range []string{"shop_large", "shop_larger"} { // too much for one transaction
		req.Spec.Secrets = append(req.Spec.Secrets, &warrenv1.StackSecret{Spec: &warrenv1.SecretSpec{Name: name}})
		req.SecretValues = append(req.SecretValues, make([]byte, 300_000))
	}
	_, b := deployed(t, req, "a", "b")
	for _, p := range b.record.GetParts() {
		p.Snapshot = "of-" + p.GetSlots()[0]
	}
	newCluster(t, "x").refused(b, from(), "add a node")
	c := newCluster(t, "x", "y")
	b.record.Parts[0].Slots = append(b.record.Parts[0].Slots, "shop_db.3")
	c.on("stage", fail)
	c.refused(b, from(), "the disk is broken")
	c.await("an empty cluster", func(s state.Snapshot) bool { return s.Stack("shop") == nil && s.VolumeByName("shop_data") == nil })
	c.on("", nil)
	res := c.restore(b, from(), "schedule nightly is paused", "scale shop_db=3")
	starts := c.settle()
	for _, start := range starts {
		contains(t, start, "of-"+strings.Fields(start)[0])
	}
	s := c.Store.Snapshot()
	passphrase, _ := c.Authority.OpenSecret(s, "secret/saves-passphrase", 1)
	if len(starts) != 2 || res.GetReplaces() || !s.Schedule(res.GetPausedSchedule()).GetSpec().GetPaused() || string(passphrase) != "a long passphrase" {
		t.Errorf("started %q, schedule %q, warnings %q", starts, res.GetPausedSchedule(), res.GetWarnings())
	}
	if starts := c.deploy(req); len(starts) > 0 {
		t.Errorf("the unchanged files have started %q", starts)
	}
}

func TestRestoreListsMissingExternalObjects(t *testing.T) {
	c := newCluster(t, "a")
	other := StackOf("hidden")
	other.Name, other.Spec.Networks[0].Name, other.Spec.Secrets[0].Spec.Name, other.Spec.Volumes = "other", "proxy", "token", nil
	c.deploy(other)
	req := shop("1", Using(&warrenv1.SecretUse{Name: "token"}))
	OnNetworks("proxy")(req.GetSpec().GetServices()[0])
	c.deploy(req)
	newCluster(t, "x").refused(c.backUp(), from(), "`warrenctl network create proxy`", "`warrenctl secret create token FILE`")
}

func TestRestoreDoesNotRepeatFinishedWork(t *testing.T) {
	once := func(s *warrenv1.ServiceSpec) {
		s.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}
	}
	noUpdates := func(s *warrenv1.ServiceSpec) { s.Update = nil }
	const completed = warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED
	req := StackOf("key", service("migrate", "once", once), service("init", "once", once), service("seed", "once", AsJob, noUpdates),
		service("web", "web", needs("migrate", completed), needs("seed", completed)))
	req.Spec.Schedules = []*warrenv1.ScheduleSpec{Nightly()}
	c, b := deployed(t, req, "a")
	schedules := &scheduleops.Handler{Store: c.Store, Write: c.h.Write, Authority: c.Authority}
	schedules.RunSchedule(c.ctx(), &warrenv1.RunScheduleRequest{Name: "nightly"})
	c.await("the job", func(s state.Snapshot) bool { return s.ServiceByName("nightly-1") != nil })
	c.settle()
	for _, into := range []*cluster{c, newCluster(t, "a")} {
		into.restore(b, from())
		into.wantStarts("shop_web.1 web a")
		s := into.Store.Snapshot()
		for _, name := range []string{"shop_migrate", "shop_init", "shop_seed"} {
			if got := condition.New(s, time.Now()).OfService(s.ServiceByName(name), nil); got.GetState() != condition.Completed {
				t.Errorf("%s: %v", name, got)
			}
		}
	}
}

func TestRestoreLoadsDumpInIsolation(t *testing.T) {
	c, b := deployed(t, shop("1", dumps, mounts("shop_log"), mounts("/srv/shop"), Publishing(5432)), "a")
	c.deploy(shop("2", mounts("shop_log"), mounts("/srv/shop")))
	c.on("command", func() error {
		s := c.Store.Snapshot()
		loader := slices.Collect(s.ServicesFrom("restore-"))[0]
		spec, all := loader.GetSpec(), loader.GetSpec().GetTask().GetContainer().GetMounts()
		if c.keyOf(loader) != "key1" || specs.SecretTarget(spec.GetTask().GetContainer().GetSecrets()[0]) != "/run/secrets/shop_key" ||
			len(specs.Publications(spec)) > 0 || !s.Network(spec.GetNetworks()[0].GetNetwork()).GetSpec().GetInternal() ||
			all[0].GetSource() == "shop_data" || all[1].GetSource() != "" || !all[2].GetReadOnly() {
			t.Errorf("loader: %v", spec)
		}
		return nil
	})
	c.restore(b, &request{})
	if starts := c.settle(); len(starts) != 2 || starts[1] != "shop_db.1 db:1 a loaded-old" {
		t.Errorf("started %q", starts)
	}
	c.wantClean()
	b.content = bytes.ReplaceAll(b.content, []byte("db:1"), []byte("broken"))
	c.refused(b, &request{}, "shop_db does not start", "no licence")
	c.wantClean()
}

func TestRestoreOfMirroredVolume(t *testing.T) {
	req := shop("1")
	req.Spec.Volumes[0].Mirrored, req.Spec.Volumes[0].SizeBytes = true, 1<<30
	c, b := deployed(t, req, "a", "b")
	c.commit(b, &request{})
	c.setNode("a", down)
	c.lead()
	c.write(func(s state.Snapshot, t *state.Transaction) {
		state.Update(t, mirroring.Named(s, "shop_data"), func(m *warrenv1.Mirror) {
			m.Record.Writer, m.Record.Peer = m.Record.Peer, m.Record.Writer
			statetest.Degraded(m)
		})
	})
	c.wantStarts("shop_db.1 db:1 b old")
	empty := newCluster(t, "x", "y")
	empty.restore(b, from())
	empty.wantStarts("shop_db.1 db:1 x old")
	contains(t, empty.data, "both:shop_data:old")
	plain := newCluster(t, "x")
	plain.write(func(s state.Snapshot, t *state.Transaction) {
		state.Update(t, s.Node(nodeID("x")), func(n *warrenv1.Node) { n.Facts.Mirrors = nil })
	})
	plain.restore(b, from(), "without a second copy")
	plain.wantStarts("shop_db.1 db:1 x old")
}

func TestRestoreByOperatorOfStack(t *testing.T) {
	c, withPath := deployed(t, shop("1", mounts("/srv/shop")), "a")
	c.deploy(shop("1", func(s *warrenv1.ServiceSpec) { s.Task.Container.CapAdd = []string{"SYS_ADMIN"} }))
	withAccess := c.backUp()
	c.deploy(shop("1", dumps, mounts("external")))
	b := c.backUp()
	c.user = caller.Caller{Role: warrenv1.Role_ROLE_STACK_OPERATOR, Name: "ci"}
	c.write(func(s state.Snapshot, t *state.Transaction) {
		t.Create(&warrenv1.User{Meta: &warrenv1.Meta{Id: "ci"}, Role: c.user.Role, Stacks: []string{"shop"}})
		state.Update(t, s.Cluster(), func(c *warrenv1.Cluster) { c.Spec.StackQuotas = map[string]*warrenv1.StackQuota{"shop": {Tasks: 1}} })
	})
	c.refused(withPath, &request{}, "/srv/shop", "access to the nodes")
	c.refused(withAccess, &request{}, "would have access to its nodes")
	c.refused(b, &request{Volume: "external"}, "it is external")
	c.wantStarts()
	c.restore(b, &request{}, "volume external is not restored")
	c.settle()
	contains(t, c.data, "a:external:new", "a:shop_data:loaded-old")
	c.wantClean()
}

func TestRestoreChecksRecord(t *testing.T) {
	c, b := deployed(t, shop("1"), "a")
	b.earlier = []*warrenv1.StackBackup{b.record, {Id: "before-loss", Parts: []*warrenv1.BackupPart{{Repository: "shop_data", DataId: "lost"}}}}
	b.record.Parts = append(b.record.Parts, &warrenv1.BackupPart{NodePath: "/home", Node: "a", Snapshot: "old"})
	if res := c.restore(b, &request{DryRun: true}, "before-loss", "/home is not restored"); len(res.GetParts()) != 1 {
		t.Errorf("parts: %v", res.GetParts())
	}
	b.record.Parts[0].Volumes[0].Name = "../data"
	c.refused(b, &request{}, "backup b1 cannot be restored")
	b.content = []byte(`{"spec": {"services": [{}]}}`)
	c.refused(b, &request{}, "spec.services[0]")
}
