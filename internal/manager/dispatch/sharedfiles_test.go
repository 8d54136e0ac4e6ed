package dispatch

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func withIngress(n *warrenv1.Node) { n.Facts.IngressVersion = "1" }

// asIngress sets the facts of an agent whose node has warren-ingress.
func asIngress(h *warrenv1.Hello) { h.Facts.IngressVersion = "1" }

func secretValue(id string, version uint64, value string) *statev1.SecretData {
	return &statev1.SecretData{Meta: &warrenv1.Meta{Id: state.SecretDataID(id, version)}, Sealed: []byte(value)}
}

// newSharedFixture returns a dispatcher that stores the values of secrets without encryption.
func newSharedFixture(t *testing.T, objects ...state.Object) *fixture {
	objects = append(objects, statetest.Cluster(func(c *warrenv1.Cluster) { c.Format = 2 }))
	store := statetest.New(t, objects...)
	r := &fixture{t: t, issuer: "ca", store: store, proposer: statetest.NewProposer(store)}
	r.d = New(store, r.proposer, slog.New(slog.DiscardHandler),
		WithSecrets(func(s state.Snapshot, id string, version uint64) ([]byte, error) {
			if data := s.SecretData(state.SecretDataID(id, version)); data != nil {
				return data.GetSealed(), nil
			}
			return nil, errors.New("no such version")
		}),
		WithSharedFiles(func(id string, version uint64, value []byte) (*statev1.SecretData, error) {
			return secretValue(id, version, string(value)), nil
		}))
	r.startLeading()
	t.Cleanup(func() { _ = r.stop() })
	return r
}

func (r *fixture) put(node, name, content string, remove bool) error {
	_, err := r.d.PutSharedFile(caller.With(context.Background(), caller.Caller{Name: node}),
		&warrenv1.PutSharedFileRequest{Name: name, Content: []byte(content), Delete: remove})
	return err
}

// files returns the next message as text: NAME=CONTENT, and -NAME for a removed file.
func (a *agent) files() string {
	a.t.Helper()
	synctest.Wait()
	select {
	case m := <-a.in:
		var got []string
		for _, f := range m.GetSharedFiles().GetFiles() {
			got = append(got, f.GetName()+"="+string(f.GetContent()))
		}
		for _, name := range m.GetSharedFiles().GetRemoved() {
			got = append(got, "-"+name)
		}
		slices.Sort(got)
		if m.GetSharedFiles().GetFull() {
			got = append([]string{"full"}, got...)
		}
		if s := m.GetSharedFiles().GetSettings(); s != nil {
			got = append(got, "email="+s.GetAcme().GetEmail())
			if s.GetManagesCertificates() {
				got = append(got, "manages")
			}
		}
		return strings.Join(got, " ")
	default:
		return ""
	}
}

func expectFiles(t *testing.T, what string, a *agent, want string) {
	t.Helper()
	if got := a.files(); got != want {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func TestSharedFilesSentToIngressNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSharedFixture(t, storedSecret("users", 1), secretValue("secret/users", 1, "ann"), storedSecret("other", 1), secretValue("secret/other", 1, "x"),
			statetest.Replicated("shop", 1, func(s *warrenv1.Service) {
				s.Spec.Routes = []*warrenv1.Route{{Host: "shop.test", AuthSecret: "users"}}
			}),
			statetest.Node("n1", withIngress), statetest.Node("n2"), statetest.Node("n3", withIngress))
		n1, n2, n3 := r.dial("n1", asIngress), r.join("n2"), r.dial("n3", asIngress)
		n1.welcome()
		n3.welcome()
		expectFiles(t, "the first message", n1, "full secret/users=ann email= manages")
		expectFiles(t, "the first message on another node", n3, "full secret/users=ann email=")
		n1.assignments()
		n3.assignments()

		change := func(edit func(*state.Transaction, state.Snapshot)) {
			tx := state.New(time.Now())
			edit(tx, r.store.Snapshot())
			statetest.Commit(t, r.proposer, tx)
		}
		change(func(tx *state.Transaction, s state.Snapshot) {
			tx.Create(secretValue("secret/users", 2, "ann bob"))
			state.Update(tx, s.Secret("secret/users"), func(s *warrenv1.Secret) {
				s.Versions = append(s.Versions, &warrenv1.SecretVersion{Number: 2})
			})
		})
		expectFiles(t, "a new version of a route's secret", n3, "secret/users=ann bob")
		if err := r.put("n1", "certificates/a.crt", "A", false); err != nil {
			t.Fatal(err)
		}
		expectFiles(t, "a new file", n3, "certificates/a.crt=A")
		change(func(tx *state.Transaction, s state.Snapshot) {
			state.Update(tx, s.Service("shop"), func(s *warrenv1.Service) { s.Spec.Routes[0].AuthSecret = "" })
		})
		expectFiles(t, "a secret that no route uses any more", n3, "-secret/users")
		change(func(tx *state.Transaction, s state.Snapshot) {
			state.Update(tx, s.Cluster(), func(c *warrenv1.Cluster) { c.Spec.Acme = &warrenv1.AcmeSettings{Email: "ops@shop.test"} })
		})
		expectFiles(t, "new settings", n3, "email=ops@shop.test")
		change(func(tx *state.Transaction, s state.Snapshot) {
			state.Update(tx, s.Node("n1"), func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN })
		})
		expectFiles(t, "the node with the certificates is down", n3, "email=ops@shop.test manages")
		if err := r.put("n3", "certificates/a.crt", "", true); err != nil {
			t.Fatal(err)
		}
		expectFiles(t, "a deleted file", n3, "-certificates/a.crt")

		n2.expectNothing()
		facts := statetest.Node("n2", withIngress).GetFacts()
		n2.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Facts{Facts: facts}})
		expectFiles(t, "a node on which warren-ingress has started", n2, "full email=ops@shop.test manages")
		facts = statetest.Node("n2").GetFacts()
		n2.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Facts{Facts: facts}})
		expectFiles(t, "a node on which warren-ingress has ended", n2, "email=ops@shop.test")
	})
}

func TestSharedFilesAreSplitIntoMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSharedFixture(t, statetest.Node("n1", withIngress))
		r.dial("n1", asIngress)
		half := strings.Repeat("x", maxMessageBytes/2)
		for _, name := range []string{"a", "b", "c"} {
			if err := r.put("n1", name, half, false); err != nil {
				t.Fatal(err)
			}
		}
		a := r.dial("n1", asIngress)
		a.welcome()
		first, second := a.next().GetSharedFiles(), a.next().GetSharedFiles()
		if !first.GetFull() || !first.GetMore() || len(first.GetFiles()) != 2 || second.GetFull() || second.GetMore() || len(second.GetFiles()) != 1 {
			t.Errorf("got messages with %d and %d files", len(first.GetFiles()), len(second.GetFiles()))
		}
		if first.GetSettings() != nil || !second.GetSettings().GetManagesCertificates() {
			t.Error("the node manages the certificates before it has all files")
		}
	})
}

func TestPutSharedFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSharedFixture(t, statetest.Node("n1", withIngress), statetest.Node("n2", withIngress), statetest.Node("a"))
		if err := r.put("n1", "a.key", "old", false); connect.CodeOf(err) != connect.CodeAborted {
			t.Errorf("before the node has received all files: got %v", err)
		}
		r.dial("n1", asIngress)
		for _, c := range []struct {
			node, name, content string
			remove              bool
			code                connect.Code
			stored              int // objects of all files
		}{
			{"n2", "a.key", "x", false, connect.CodeFailedPrecondition, 0},
			{"a", "a.key", "x", false, connect.CodeFailedPrecondition, 0},
			{"n1", "secret/users", "x", false, connect.CodeInvalidArgument, 0},
			{"n1", "a.key", "1", false, 0, 2},
			{"n1", "a.key", "2", false, 0, 2},
			{"n1", "a.key/1", "3", false, 0, 4},
			{"n1", "unknown", "", true, 0, 4},
			{"n1", "a.key", "", true, 0, 2},
		} {
			err := r.put(c.node, c.name, c.content, c.remove)
			if (err != nil) != (c.code != 0) || err != nil && connect.CodeOf(err) != c.code {
				t.Errorf("%+v: got %v", c, err)
			}
			stored := 0
			for o := range r.store.Snapshot().Objects() {
				if strings.HasPrefix(o.GetMeta().GetId(), "shared-file/") {
					stored++
				}
			}
			if stored != c.stored {
				t.Errorf("%+v: the state has %d objects", c, stored)
			}
		}
		index := r.store.Snapshot().Index()
		if err := r.put("n1", "a.key/1", "3", false); err != nil || r.store.Snapshot().Index() != index {
			t.Errorf("the same content was written again: %v", err)
		}
	})
}

// newAuthority returns the certificate of a new CA and its key, in PEM.
func newAuthority(t *testing.T, lifetime time.Duration) (certificate, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: time.Now(), NotAfter: time.Now().Add(lifetime), IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encoded}))
}

func TestInternalCAReplacedOnlyBeforeItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSharedFixture(t, statetest.Node("n1", withIngress))
		r.dial("n1", asIngress)
		day := 24 * time.Hour
		expiring, expiringKey := newAuthority(t, 30*day)
		certificate, key := newAuthority(t, 3650*day)
		_, other := newAuthority(t, 3650*day)
		for i, c := range []struct {
			name, content string
			code          connect.Code
		}{
			{authorityKey, other, 0}, // its certificate is never written
			{authorityKey, expiringKey, 0},
			{authorityCertificate, expiring, 0},
			{authorityKey, key, 0},
			{authorityCertificate, certificate, 0},
			{authorityKey, key, 0},
			{authorityKey, other, connect.CodeAborted},
		} {
			if err := r.put("n1", c.name, c.content, false); (err != nil) != (c.code != 0) || err != nil && connect.CodeOf(err) != c.code {
				t.Errorf("write %d of %s: got %v", i, c.name, err)
			}
		}
	})
}

func TestSharedFilesHaveLimitedNumberAndSize(t *testing.T) {
	file := &warrenv1.Secret{Meta: &warrenv1.Meta{Id: "shared-file/a"}, Spec: &warrenv1.SecretSpec{Name: "a"}, Versions: []*warrenv1.SecretVersion{{Number: 1, SizeBytes: specs.MaxSharedFileBytes}}}
	s := statetest.New(t, file).Snapshot()
	if err := checkSharedSpace(s, nil, 1); connect.CodeOf(err) != connect.CodeResourceExhausted {
		t.Errorf("one byte too many: %v", err)
	}
	if err := checkSharedSpace(s, s.Secret("shared-file/a"), 1); err != nil {
		t.Errorf("a smaller content: %v", err)
	}
}
