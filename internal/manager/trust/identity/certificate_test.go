package identity

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/manager/trust/keyring"
	"github.com/cuemby/warren/internal/trust/pki"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// follower is a manager that keeps its certificate valid. Other managers write the state.
type follower struct {
	*Certificate
	t           *testing.T
	dir         string
	store       *state.Store
	credentials *pki.Holder
	key         authority.Key
	leader      *authority.Authority
	stop        func()
}

func newFollower(t *testing.T, life time.Duration) *follower {
	t.Helper()
	key := authority.NewKey()
	kept, err := authority.Create(statetest.ClusterID, key, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	store := statetest.New(t, statetest.Cluster(func(c *warrenv1.Cluster) { c.Spec.CertificateLife = durationpb.New(life) }), kept)
	f := &follower{t: t, dir: t.TempDir(), key: key, leader: authority.New(store, statetest.NewProposer(store))}
	f.leader.SetKey(key)
	f.restart(store)
	return f
}

// restart replaces the follower by a manager that has just started. This manager has the same data
// folder, and the given store.
func (f *follower) restart(store *state.Store) {
	f.t.Helper()
	f.store, f.credentials = store, pki.NewHolder(nil)
	identity := New(f.dir, f.credentials)
	if err := identity.Load(); err != nil {
		f.t.Fatal(err)
	}
	identity.id.Store(new("m1"))
	keys, err := keyring.OpenFolder(f.dir)
	if err != nil {
		f.t.Fatal(err)
	}
	if err := keys.SaveClusterKey(f.key); err != nil {
		f.t.Fatal(err)
	}
	f.Certificate = NewCertificate(CertificateOptions{
		Identity: identity, Keys: keys, Authority: authority.New(store, statetest.NewProposer(store)), Store: store, Credentials: f.credentials,
		Addrs: func() []string { return nil }, Changed: func() {}, Membership: new(sync.Mutex), Logger: slog.New(slog.DiscardHandler),
	})
	f.Load()
}

// keep runs Certificate.Run until the test ends or f.stop is called.
func (f *follower) keep() {
	ctx, cancel := context.WithCancel(f.t.Context())
	ended := make(chan struct{})
	c := f.Certificate
	go func() {
		defer close(ended)
		c.Run(ctx)
	}()
	f.stop = func() { cancel(); <-ended }
	synctest.Wait()
}

// saved returns the credentials that the manager would have after a restart.
func (f *follower) saved() *pki.Credentials {
	f.t.Helper()
	c, err := pki.LoadFile(f.certificateFile())
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

func (f *follower) certificateFile() string { return filepath.Join(f.dir, "identity.pem") }

func (f *follower) kept() *statev1.Authority { return f.store.Snapshot().Authority() }

func (f *follower) rotate() {
	f.t.Helper()
	if err := f.leader.Rotate(f.t.Context()); err != nil {
		f.t.Fatal(err)
	}
	synctest.Wait()
}

// endRotation removes the old CA, as the control loop rotation does at the end of a rotation.
func (f *follower) endRotation() {
	f.t.Helper()
	transaction := state.New(time.Now())
	state.Update(transaction, f.kept(), func(a *statev1.Authority) { a.Roots, a.Bridge, a.RotationStartedAt = a.GetRoots()[:1], nil, nil })
	statetest.Commit(f.t, statetest.NewProposer(f.store), transaction)
	synctest.Wait()
}

func TestManagerIssuesFirstCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t, time.Hour)
		f.keep()
		defer f.stop()
		got := f.credentials.Get()
		if want := (pki.Identity{Cluster: statetest.ClusterID, Role: warrenv1.Role_ROLE_MANAGER, Name: "m1"}); got == nil || got.Identity() != want {
			t.Fatalf("it has %+v", got)
		}
		if f.saved().Identity() != got.Identity() {
			t.Errorf("it has saved %+v", f.saved().Identity())
		}
	})
}

func TestManagerCertificateRenewalTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t, 100*time.Hour)
		f.keep()
		defer f.stop()
		first := f.credentials.Get()
		// The state changes all the time. These changes must not cause an earlier renewal.
		for hour := range 49 {
			time.Sleep(time.Hour)
			statetest.Put(t, f.store, statetest.Node("n1", func(n *warrenv1.Node) { n.Status.Message = time.Duration(hour).String() }))
			synctest.Wait()
		}
		if f.credentials.Get() != first {
			t.Error("it renewed in the first half")
		}
		time.Sleep(33 * time.Hour)
		synctest.Wait()
		if now := f.credentials.Get(); now == first || now.NotAfter().Before(first.NotAfter()) {
			t.Error("after 82 of 100 hours it has the same certificate")
		}
	})
}

func TestManagerCertificateRenewedWithNewCA(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t, time.Hour)
		f.keep()
		defer f.stop()
		for range 3 {
			old := f.credentials.Get()
			f.rotate()
			during := f.credentials.Get()
			if !during.Trusts(f.kept().GetRoots(), f.kept().GetBridge()) || !during.Current() || during == old {
				t.Errorf("while the CA is replaced it trusts %d CAs", len(during.Roots()))
			}
			f.endRotation()
			after := f.credentials.Get()
			if !after.Trusts(f.kept().GetRoots(), nil) || len(after.Roots()) != 1 || string(after.Certificate().Raw) != string(during.Certificate().Raw) {
				t.Errorf("afterwards it trusts %d CAs", len(after.Roots()))
			}
			if !f.saved().Trusts(f.kept().GetRoots(), nil) {
				t.Error("it has not saved that the old CA is gone")
			}
		}
	})
}

// After a restart, the manager reads every earlier state from its log. It must keep its current
// certificate: if it used a certificate of an earlier CA, the other managers would not send the
// rest of the log.
func TestRestartedManagerKeepsCurrentCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t, time.Hour)
		f.keep()
		past := []*statev1.Authority{f.kept()}
		for range 2 {
			f.rotate()
			past = append(past, f.kept())
			f.endRotation()
			past = append(past, f.kept())
		}
		f.stop()
		mine := f.saved()

		again := state.NewStore()
		f.restart(again)
		f.keep()
		defer f.stop()
		cluster := statetest.Cluster()
		statetest.Put(t, again, cluster)
		for i, then := range past {
			statetest.Put(t, again, proto.CloneOf(then))
			time.Sleep(2 * time.Hour) // long after the time of renewal
			synctest.Wait()
			if now := f.credentials.Get(); i < len(past)-1 && (string(now.Certificate().Raw) != string(mine.Certificate().Raw) || !now.Trusts(trusted(mine), nil)) {
				t.Errorf("at step %d it has taken another certificate", i)
			}
		}
		if now := f.credentials.Get(); !now.Trusts(past[len(past)-1].GetRoots(), nil) || time.Until(now.NotAfter()) < 0 {
			t.Errorf("once it has caught up it goes on with %v", now.NotAfter())
		}
	})
}

// trusted returns the CAs that credentials trust, in DER.
func trusted(c *pki.Credentials) (roots [][]byte) {
	for _, r := range c.Roots() {
		roots = append(roots, r.Raw)
	}
	return roots
}

func TestManagerCertificateSavedAgainAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t, time.Hour)
		// A folder that has the name of the certificate file makes every attempt to save the
		// certificate fail.
		if err := os.MkdirAll(filepath.Join(f.certificateFile(), "x"), 0o700); err != nil {
			t.Fatal(err)
		}
		f.keep()
		defer f.stop()
		// Each change of the state wakes the manager. The changes must not cause an immediate
		// retry.
		for i := range 100 {
			statetest.Put(t, f.store, statetest.Node("n1", func(n *warrenv1.Node) { n.Status.Message = time.Duration(i).String() }))
			synctest.Wait()
		}
		if f.credentials.Get() != nil {
			t.Fatal("it has a certificate that would not survive a restart")
		}
		if err := os.RemoveAll(f.certificateFile()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if f.credentials.Get() != nil {
			t.Error("it did not wait before it tried again")
		}
		time.Sleep(lastRetryWait)
		synctest.Wait()
		if f.credentials.Get() == nil {
			t.Error("it did not try again")
		}
	})
}

func TestManagerCertificateIssuedAfterStateReceived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t, time.Hour)
		full := f.store
		empty := state.NewStore()
		f.restart(empty)
		f.keep()
		defer f.stop()
		if f.credentials.Get() != nil {
			t.Error("it has a certificate of no cluster")
		}
		statetest.Put(t, empty, full.Snapshot().Cluster(), full.Snapshot().Authority())
		synctest.Wait()
		if f.credentials.Get() == nil {
			t.Error("it has none once it knows the cluster")
		}
	})
}
