package retention

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestUnusedSecretVersionsDeleted(t *testing.T) {
	secret := &warrenv1.Secret{Meta: &warrenv1.Meta{Id: "secret/password"}, Spec: &warrenv1.SecretSpec{Name: "password"}}
	objects := []state.Object{secret}
	for number := uint64(1); number <= 5; number++ {
		secret.Versions = append(secret.Versions, &warrenv1.SecretVersion{Number: number})
		objects = append(objects, &statev1.SecretData{Meta: &warrenv1.Meta{Id: state.SecretDataID("secret/password", number)}})
	}
	web := statetest.Replicated("web", 1, func(s *warrenv1.Service) {
		s.Spec.Task.Container.Secrets = []*warrenv1.SecretUse{{Name: "password", Version: 3}}
	})
	shop := &warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}}
	deploy := &warrenv1.StackDeploy{Meta: &warrenv1.Meta{Id: state.StackDeployID("shop", 1)}, Stack: "shop", Spec: &warrenv1.StackSpec{
		Secrets: []*warrenv1.StackSecret{{Spec: secret.GetSpec(), Version: 2}},
	}}
	// Between two runs of a schedule, no revision uses the schedule's secret.
	job := statetest.Job("", 1, func(s *warrenv1.Service) {
		s.Spec.Task.Container.Secrets = []*warrenv1.SecretUse{{Name: "password", Version: 1, Pinned: true}}
	}).GetSpec()
	nightly := &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "nightly"}, Spec: &warrenv1.ScheduleSpec{Name: "nightly", Action: &warrenv1.ScheduleSpec_Job{Job: job}}}
	store := statetest.New(t, append(objects, web, statetest.Revision(web), shop, deploy, nightly)...)
	transaction, _ := decide(store.Snapshot(), "secret/password", statetest.Epoch)
	statetest.Commit(t, statetest.NewProposer(store), transaction)
	var kept []uint64
	for _, v := range store.Snapshot().Secret("secret/password").GetVersions() {
		kept = append(kept, v.GetNumber())
	}
	if !slices.Equal(kept, []uint64{1, 2, 3, 5}) {
		t.Errorf("kept %v, want the versions that a schedule, a deploy and a revision use, and the current one", kept)
	}
	for number := uint64(1); number <= 5; number++ {
		if has := store.Snapshot().SecretData(state.SecretDataID("secret/password", number)) != nil; has != slices.Contains(kept, number) {
			t.Errorf("value %d is stored: %v", number, has)
		}
	}
}

// The cluster keeps no old password of a registry.
func TestOldRegistryLoginDeleted(t *testing.T) {
	const id = "registry-login/docker.io"
	login := &warrenv1.Secret{Meta: &warrenv1.Meta{Id: id}, Versions: []*warrenv1.SecretVersion{{Number: 1}, {Number: 2}}}
	store := statetest.New(t, login,
		&statev1.SecretData{Meta: &warrenv1.Meta{Id: state.SecretDataID(id, 1)}}, &statev1.SecretData{Meta: &warrenv1.Meta{Id: state.SecretDataID(id, 2)}})
	if keys := slices.Collect(all(store.Snapshot())); !slices.Contains(keys, id) {
		t.Errorf("the loop has the keys %q", keys)
	}
	transaction, _ := decide(store.Snapshot(), id, statetest.Epoch)
	statetest.Commit(t, statetest.NewProposer(store), transaction)
	s := store.Snapshot()
	if s.SecretData(state.SecretDataID(id, 1)) != nil || s.SecretData(state.SecretDataID(id, 2)) == nil || len(s.Secret(id).GetVersions()) != 1 {
		t.Errorf("kept %v", s.Secret(id))
	}
}

func TestUnusedUploadsDeletedAfterAnHour(t *testing.T) {
	const id = "config/shop_web"
	upload := func(number uint64, age time.Duration) state.Object {
		return &statev1.SecretData{Meta: &warrenv1.Meta{Id: state.SecretDataID(id, number), CreatedAt: timestamppb.New(statetest.Epoch.Add(-age))}}
	}
	config := func() state.Object {
		return &warrenv1.Secret{Meta: &warrenv1.Meta{Id: id}, Versions: []*warrenv1.SecretVersion{{Number: 3}}}
	}
	for name, c := range map[string]struct {
		objects []state.Object
		kept    []uint64
		wake    time.Duration
	}{
		"new config":              {[]state.Object{upload(1, time.Hour), upload(2, 20*time.Minute), upload(3, 0)}, []uint64{2, 3}, 40 * time.Minute},
		"newer than the current":  {[]state.Object{config(), upload(3, 2*time.Hour), upload(4, time.Minute)}, []uint64{3, 4}, 59 * time.Minute},
		"older than the current":  {[]state.Object{config(), upload(2, 0), upload(3, 2*time.Hour)}, []uint64{3}, 0},
		"only the current values": {[]state.Object{config(), upload(3, 2*time.Hour)}, []uint64{3}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			store := statetest.New(t, c.objects...)
			if keys := slices.Collect(all(store.Snapshot())); !slices.Contains(keys, id) {
				t.Errorf("the loop has the keys %q", keys)
			}
			transaction, wake := decide(store.Snapshot(), id, statetest.Epoch)
			if transaction.Len() > 0 {
				statetest.Commit(t, statetest.NewProposer(store), transaction)
			}
			var kept []uint64
			for data := range store.Snapshot().AllSecretData() {
				_, number := state.ParseSecretDataID(data.GetMeta().GetId())
				kept = append(kept, number)
			}
			if !slices.Equal(kept, c.kept) {
				t.Errorf("kept %v, want %v", kept, c.kept)
			}
			if c.wake == 0 && !wake.IsZero() || c.wake != 0 && !wake.Equal(statetest.Epoch.Add(c.wake)) {
				t.Errorf("decides again at %v, want in %v", wake, c.wake)
			}
		})
	}
}
