package stacks

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cuemby/warren/internal/manager/loops/looptest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var ofShop = map[string]string{specs.StackLabel: "shop"}

func stack(edits ...func(*warrenv1.Stack)) *warrenv1.Stack {
	s := &warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}, Deploy: 1}
	for _, edit := range edits {
		edit(s)
	}
	return s
}

func removing(s *warrenv1.Stack) { s.Removing = true }

func removingVolumes(s *warrenv1.Stack) { s.Removing, s.RemovingVolumes = true, true }

func network(name string) *warrenv1.Network {
	return &warrenv1.Network{Meta: &warrenv1.Meta{Id: name}, Spec: &warrenv1.NetworkSpec{Name: name, Labels: ofShop}}
}

// secret returns a secret with one version, and its value.
func secret(name string) []state.Object {
	id := specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, name)
	return []state.Object{
		&warrenv1.Secret{Meta: &warrenv1.Meta{Id: id}, Spec: &warrenv1.SecretSpec{Name: name, Labels: ofShop}, Versions: []*warrenv1.SecretVersion{{Number: 1}}},
		&statev1.SecretData{Meta: &warrenv1.Meta{Id: state.SecretDataID(id, 1)}},
	}
}

func deploy(number uint64, edits ...func(*warrenv1.StackSpec)) *warrenv1.StackDeploy {
	d := &warrenv1.StackDeploy{Meta: &warrenv1.Meta{Id: state.StackDeployID("shop", number)}, Stack: "shop", Number: number, Spec: &warrenv1.StackSpec{}}
	for _, edit := range edits {
		edit(d.Spec)
	}
	return d
}

// service returns a service and its revision. The service is on a network and uses a secret.
func service(name, stack, network, secret string) []state.Object {
	s := statetest.Replicated(name, 1, func(s *warrenv1.Service) {
		s.Spec.Labels = map[string]string{specs.StackLabel: stack}
		s.Spec.Networks = []*warrenv1.NetworkAttachment{{Network: network}}
		s.Spec.Task.Container.Secrets = []*warrenv1.SecretUse{{Name: secret}}
		s.Spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "shared", Target: "/data"}}
	})
	return []state.Object{s, statetest.Revision(s)}
}

// schedule returns a schedule whose jobs are like the services that the function `service` returns.
func schedule(name, network, secret string) *warrenv1.Schedule {
	job := service("", "", network, secret)[0].(*warrenv1.Service).GetSpec()
	return &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: name}, Spec: &warrenv1.ScheduleSpec{Name: name, Action: &warrenv1.ScheduleSpec_Job{Job: job}}}
}

func volume(name string) []state.Object {
	return []state.Object{
		&warrenv1.Volume{Meta: &warrenv1.Meta{Id: name}, Spec: &warrenv1.VolumeSpec{Name: name, Labels: ofShop}},
		&warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: name + "/n1"}, VolumeId: name, VolumeName: name, NodeId: "n1"},
		&warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: name + "/gone"}, VolumeId: name, VolumeName: name, NodeId: "gone"},
	}
}

func TestStackCleanup(t *testing.T) {
	everything := slices.Concat([]state.Object{statetest.Node("n1"), deploy(1), network("shop_default")}, secret("key"), volume("data"), volume("shared"))
	// The first revision of this service uses the volume `shared`, and the second one does not.
	updated := statetest.Replicated("mail", 1, func(s *warrenv1.Service) {
		s.Revision, s.Rollout = 2, &warrenv1.Rollout{From: 1, To: 2, State: warrenv1.RolloutState_ROLLOUT_STATE_RUNNING}
	})
	for name, c := range map[string]struct {
		objects []state.Object
		want    []string
	}{
		"needed by a kept deploy": {append(secret("key"), stack(), network("a"), deploy(1, func(s *warrenv1.StackSpec) {
			s.Networks = []*warrenv1.NetworkSpec{{Name: "a"}}
			s.Secrets = []*warrenv1.StackSecret{{Spec: &warrenv1.SecretSpec{Name: "key"}}}
		})), nil},
		"needed by a service":  {slices.Concat(secret("key"), []state.Object{stack(), network("a"), deploy(1)}, service("web", "shop", "a", "key")), nil},
		"needed by a schedule": {slices.Concat(secret("key"), []state.Object{stack(), network("a"), deploy(1), schedule("report", "a", "key")}), nil},
		"needed by a scheduled backup": {append(secret("key"), stack(), deploy(1), &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "backup"}, Spec: &warrenv1.ScheduleSpec{
			Name: "backup", Action: &warrenv1.ScheduleSpec_ClusterBackup{ClusterBackup: &warrenv1.ScheduledBackup{To: "/backups", PassphraseSecret: "key"}},
		}}), nil},
		"a schedule of another stack uses a part": {slices.Concat(everything, []state.Object{stack(removingVolumes), schedule("report", "shop_default", "key")}), []string{
			"delete stack_deploy shop/1", "delete volume data", "delete volume_copy data/gone", "update data/n1"}},
		"named by a receiver of alerts": {append(secret("key"), stack(removing), statetest.Cluster(func(c *warrenv1.Cluster) {
			c.Spec.Alerts = []*warrenv1.AlertReceiver{{Name: "ops", Secret: "key"}}
		})), []string{"delete stack shop"}},
		"not needed any more": {append(secret("key"), stack(), network("a"), deploy(1)),
			[]string{"delete network a", "delete secret_data secret/key/1", "delete secret secret/key"}},
		"of another stack":           {[]state.Object{stack(), deploy(1), &warrenv1.Network{Meta: &warrenv1.Meta{Id: "b"}, Spec: &warrenv1.NetworkSpec{Name: "b"}}}, nil},
		"services are being removed": {slices.Concat(everything, []state.Object{stack(removing)}, service("web", "shop", "a", "key")), nil},
		"services are gone": {append(everything, stack(removing)), []string{
			"delete stack_deploy shop/1", "delete network shop_default", "delete secret_data secret/key/1", "delete secret secret/key", "delete stack shop"}},
		"volumes too": {append(everything, stack(removingVolumes)), []string{
			"delete stack_deploy shop/1", "delete network shop_default", "delete secret_data secret/key/1", "delete secret secret/key",
			"delete volume data", "delete volume_copy data/gone", "update data/n1", "delete volume shared", "delete volume_copy shared/gone", "update shared/n1", "delete stack shop"}},
		"volumes that an earlier removal has kept": {slices.Concat([]state.Object{statetest.Node("n1"), stack(removingVolumes)}, volume("data")), []string{
			"delete volume data", "delete volume_copy data/gone", "update data/n1", "delete stack shop"}},
		"another stack uses a part": {slices.Concat(everything, []state.Object{stack(removingVolumes)}, service("blog", "blog", "shop_default", "key")), []string{
			"delete stack_deploy shop/1", "delete volume data", "delete volume_copy data/gone", "update data/n1"}},
		"a rollback needs a volume": {slices.Concat(everything, []state.Object{stack(removingVolumes), updated, statetest.Revision(updated), service("mail", "mail", "mail_default", "none")[1]}), []string{
			"delete stack_deploy shop/1", "delete network shop_default", "delete secret_data secret/key/1", "delete secret secret/key",
			"delete volume data", "delete volume_copy data/gone", "update data/n1"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := statetest.New(t, c.objects...).Snapshot()
			transaction, _ := decide(s, "shop", statetest.Epoch)
			if got := statetest.Describe(s, transaction); !slices.Equal(got, c.want) {
				t.Errorf("got\n%q, want\n%q", got, c.want)
			}
			looptest.CheckOutputs(t, s, transaction, declaration.Outputs...)
		})
	}
}

func TestOldStackDeploysDeleted(t *testing.T) {
	objects := []state.Object{stack(func(s *warrenv1.Stack) { s.Deploy = 12 })}
	for number := uint64(1); number <= 12; number++ {
		objects = append(objects, deploy(number, func(s *warrenv1.StackSpec) { s.Networks = []*warrenv1.NetworkSpec{{Name: fmt.Sprint("n", number)}} }), network(fmt.Sprint("n", number)))
	}
	s := statetest.New(t, objects...).Snapshot()
	transaction, _ := decide(s, "shop", statetest.Epoch)
	want := []string{"delete stack_deploy shop/2", "delete stack_deploy shop/1", "delete network n1", "delete network n2"}
	if got := statetest.Describe(s, transaction); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A service outside the stack can delay the removal. When it is gone, the loop must continue.
func TestStackCleanupContinuesWhenOtherServiceIsGone(t *testing.T) {
	store := statetest.New(t, slices.Concat([]state.Object{stack(removing), network("shop_default")}, service("blog", "blog", "shop_default", "none"))...)
	blog := store.Snapshot().Service("blog")
	statetest.Remove(t, store, state.KeyOf(blog))
	if got := affected(store.Snapshot(), state.Change{Before: blog}); !slices.Contains(got, "shop") {
		t.Errorf("the loop decides only about %q", got)
	}
}

// The previous revision of a service outside the stack can delay the removal until its rollout ends.
func TestStackCleanupContinuesAfterRolloutOfOtherService(t *testing.T) {
	mail := service("mail", "mail", "mail_default", "key")
	updated := func(now warrenv1.RolloutState) *warrenv1.Service {
		return statetest.Replicated("mail", 1, func(s *warrenv1.Service) {
			s.Revision, s.Rollout = 2, &warrenv1.Rollout{From: 1, To: 2, State: now}
		})
	}
	running := updated(warrenv1.RolloutState_ROLLOUT_STATE_RUNNING)
	store := statetest.New(t, append(secret("key"), stack(removing), running, statetest.Revision(running), mail[1])...)
	if transaction, _ := decide(store.Snapshot(), "shop", statetest.Epoch); transaction.Len() > 0 {
		t.Errorf("the rollout can still return to the revision with the secret: %q", statetest.Describe(store.Snapshot(), transaction))
	}
	before := store.Snapshot().Service("mail")
	statetest.Put(t, store, updated(warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE))
	after := store.Snapshot()
	if got := affected(after, state.Change{Before: before, After: after.Service("mail")}); !slices.Contains(got, "shop") {
		t.Errorf("the loop decides only about %q", got)
	}
	if transaction, _ := decide(after, "shop", statetest.Epoch); transaction.Len() == 0 {
		t.Error("the stack is not deleted after the rollout")
	}
}

// A schedule outside the stack can delay the removal, too.
func TestStackCleanupContinuesWhenScheduleIsGone(t *testing.T) {
	report := schedule("report", "shop_default", "none")
	store := statetest.New(t, stack(removing), network("shop_default"))
	if got := affected(store.Snapshot(), state.Change{Before: report}); !slices.Contains(got, "shop") {
		t.Errorf("the loop decides only about %q", got)
	}
}
