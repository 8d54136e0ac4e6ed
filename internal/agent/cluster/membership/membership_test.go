package membership

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestClusterMembershipSurvivesAgentRestart(t *testing.T) {
	manager, dir := startManager(t, "c1"), t.TempDir()
	m := openIn(t, dir)
	if m.NodeID() != "" || m.Holder().Get() != nil {
		t.Fatal("got a member before joining")
	}
	waited := make(chan error, 1)
	go func() {
		_, err := m.Await(t.Context())
		waited <- err
	}()
	mine, err := m.Join(t.Context(), manager.worker(), []string{manager.addr})
	if err != nil {
		t.Fatal(err)
	}
	if err := next(t, waited, "the end of waiting"); err != nil {
		t.Error(err)
	}
	name, _ := pki.NameOf(&mine.Key().PublicKey)
	if who := mine.Identity(); who.Cluster != "c1" || who.Name != name || who.Role != warrenv1.Role_ROLE_AGENT || len(name) != id.Length || m.NodeID() != name {
		t.Errorf("got identity %+v, node %s", who, m.NodeID())
	}
	if got := m.Addrs(); !slices.Equal(got, []string{"advertised:1", manager.addr}) {
		t.Errorf("got managers %q", got)
	}
	info, err := os.Stat(filepath.Join(dir, "identity.pem"))
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file of credentials: %v, %v", info, err)
	}
	if again, err := m.Join(t.Context(), manager.worker(), []string{"127.0.0.1:1"}); err != nil || again != mine {
		t.Errorf("joining again: %v, %v", again, err)
	}
	if restarted := openIn(t, dir); restarted.NodeID() != name {
		t.Errorf("after a restart: got node %q, want %q", restarted.NodeID(), name)
	}
}

func TestJoinRetryKeepsNodeID(t *testing.T) {
	manager := startManager(t, "c1")
	m := openIn(t, t.TempDir())
	first, err := m.joiningKey()
	if err != nil {
		t.Fatal(err)
	}
	manager.edit(func() { manager.refusal = connect.NewError(connect.CodeUnavailable, "no leader") })
	if _, err := m.Join(t.Context(), manager.worker(), []string{manager.addr}); connect.CodeOf(err) != connect.CodeUnavailable {
		t.Fatalf("got %v", err)
	}
	manager.edit(func() { manager.refusal = nil })
	mine, err := m.Join(t.Context(), manager.worker(), []string{manager.addr})
	if err != nil || !mine.Key().Equal(first) {
		t.Errorf("got another key after a retry, error %v", err)
	}
}

func TestJoinTriesEachManager(t *testing.T) {
	manager := startManager(t, "c1")
	m := openIn(t, t.TempDir())
	if _, err := m.Join(t.Context(), manager.worker(), []string{refusing(t), manager.addr}); err != nil {
		t.Error(err)
	}
}

// refusing returns an address where nothing listens.
func refusing(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// plain returns the address of a server without TLS.
func plain(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Write([]byte("SSH-2.0-x\r\n"))
			c.Close()
		}
	}()
	t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

func TestJoinErrorsExplainWhatToDo(t *testing.T) {
	manager, other := startManager(t, "c1"), startManager(t, "c2")
	refused := func(code connect.Code, text string) func(t *testing.T) string {
		return func(t *testing.T) string {
			manager.edit(func() { manager.refusal = connect.NewError(code, text) })
			t.Cleanup(func() { manager.edit(func() { manager.refusal = nil }) })
			return manager.addr
		}
	}
	at := func(addr string) func(*testing.T) string { return func(*testing.T) string { return addr } }
	showing := func(c *pki.Credentials) func(*testing.T) string {
		return func(t *testing.T) string { return manager.serve(t, pki.NewHolder(c)) }
	}
	for name, c := range map[string]struct {
		token string
		at    func(*testing.T) string
		code  connect.Code
		want  string
	}{
		"not a token":                   {"secret", at(manager.addr), connect.CodeInvalidArgument, "the text is not a join token"},
		"a token cut off":               {manager.worker()[:40], at(manager.addr), connect.CodeInvalidArgument, "damaged or cut off"},
		"a manager's token":             {manager.token(warrenv1.Role_ROLE_MANAGER), at(manager.addr), connect.CodeInvalidArgument, "this join token is for managers"},
		"no address":                    {manager.worker(), at("10.0.0.5"), connect.CodeInvalidArgument, "it must be HOST:PORT"},
		"a wrong token":                 {manager.worker(), refused(connect.CodeUnauthenticated, "the join token is not one of this cluster's"), connect.CodeUnauthenticated, "not one of this cluster's"},
		"an expired token":              {manager.worker(), refused(connect.CodeUnauthenticated, "the join token has expired"), connect.CodeUnauthenticated, "has expired"},
		"clocks apart":                  {manager.worker(), refused(connect.CodeFailedPrecondition, "the clocks are too far apart: set the clocks (NTP)"), connect.CodeFailedPrecondition, "set the clocks"},
		"a token of another cluster":    {other.worker(), at(manager.addr), connect.CodeUnauthenticated, "the join token belongs to another cluster, or is older than the cluster's CA"},
		"an agent's certificate":        {manager.worker(), showing(manager.issue(t, warrenv1.Role_ROLE_AGENT, time.Now())), connect.CodeUnavailable, "the server at this address is not a manager but agent"},
		"a certificate from tomorrow":   {manager.worker(), showing(manager.own(t, time.Now().Add(24*time.Hour))), connect.CodeFailedPrecondition, "set the clocks (NTP)"},
		"a certificate that is too old": {manager.worker(), showing(manager.own(t, time.Now().Add(-month-30*time.Minute))), connect.CodeFailedPrecondition, "the certificate has expired"},
		"a manager of no cluster":       {manager.worker(), showing(nil), connect.CodeUnavailable, "run `warrenctl cluster init` on its machine first"},
		"nobody there":                  {manager.worker(), refusing, connect.CodeUnavailable, "connection refused: is warren-manager running there"},
		"no such name":                  {manager.worker(), at("nobody.invalid:7420"), connect.CodeUnavailable, "nobody.invalid"},
		"somebody without TLS":          {manager.worker(), plain, connect.CodeUnavailable, "does not speak TLS"},
	} {
		t.Run(name, func(t *testing.T) {
			m := openIn(t, t.TempDir())
			_, err := m.Join(t.Context(), c.token, []string{c.at(t)})
			if connect.CodeOf(err) != c.code || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %v with %q", err, c.code, c.want)
			}
			if err != nil && strings.Contains(err.Error(), c.token) {
				t.Errorf("the error contains the token: %v", err)
			}
			if _, err := os.Stat(m.path()); !errors.Is(err, fs.ErrNotExist) || m.NodeID() != "" {
				t.Errorf("got a member after a failed join: %v", err)
			}
		})
	}
}

// All managers of a cluster refuse the same token, so after the first refusal no other manager is
// tried.
func TestJoinStopsAfterRefusedToken(t *testing.T) {
	manager := startManager(t, "c1")
	manager.edit(func() { manager.refusal = connect.NewError(connect.CodeUnauthenticated, "no") })
	m := openIn(t, t.TempDir())
	_, err := m.Join(t.Context(), manager.worker(), []string{manager.addr, manager.addr})
	if connect.CodeOf(err) != connect.CodeUnauthenticated || manager.joins != 1 {
		t.Errorf("got %v after %d calls, want unauthenticated after 1", err, manager.joins)
	}
}

func TestJoinOtherClusterRequiresLeavingFirst(t *testing.T) {
	one, two := startManager(t, "c1"), startManager(t, "c2")
	m := member(t, one)
	before := m.NodeID()
	_, err := m.Join(t.Context(), two.worker(), []string{two.addr})
	if connect.CodeOf(err) != connect.CodeFailedPrecondition || !strings.Contains(err.Error(), "warrenctl cluster leave") || m.NodeID() != before {
		t.Errorf("got %v as node %s", err, m.NodeID())
	}
	if err := m.Forget(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(m.path()); !errors.Is(err, fs.ErrNotExist) || m.NodeID() != "" || len(m.Addrs()) != 0 {
		t.Errorf("after Forget: got %v, node %q, managers %q", err, m.NodeID(), m.Addrs())
	}
	mine, err := m.Join(t.Context(), two.worker(), []string{two.addr})
	if err != nil || mine.Identity().Cluster != "c2" || mine.Identity().Name == before {
		t.Errorf("got %v, %v", mine, err)
	}
}

func TestAgentRefusesInvalidStoredCertificate(t *testing.T) {
	manager, dir := startManager(t, "c1"), t.TempDir()
	path := filepath.Join(dir, "identity.pem")
	if err := manager.own(t, time.Now()).Save(path); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(Options{Dir: dir, Record: &record{}}); err == nil || !strings.Contains(err.Error(), "--data-dir of its own") {
		t.Errorf("with a manager's certificate: got %v", err)
	}
	if err := os.WriteFile(path, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(Options{Dir: dir, Record: &record{}}); err == nil || !strings.Contains(err.Error(), "let this machine join") {
		t.Errorf("with a damaged file: got %v", err)
	}
}

func TestAgentStoresAddressesSentByManager(t *testing.T) {
	m := openIn(t, t.TempDir(), "seed:1")
	m.ApplyDirectory(&warrenv1.Directory{Managers: []string{"a:1", "b:1"}}, "nat:1")
	if got := m.Addrs(); !slices.Equal(got, []string{"a:1", "b:1", "nat:1", "seed:1"}) {
		t.Errorf("got %q", got)
	}
	m.ApplyDirectory(&warrenv1.Directory{Managers: []string{"b:1"}}, "b:1")
	if got := m.Addrs(); !slices.Equal(got, []string{"b:1", "seed:1"}) {
		t.Errorf("got %q", got)
	}
	m.ApplyDirectory(&warrenv1.Directory{}, "b:1")
	if got := m.Addrs(); !slices.Equal(got, []string{"b:1", "seed:1"}) {
		t.Errorf("got %q", got)
	}
}

func TestCertificateIsRenewedBeforeExpiry(t *testing.T) {
	manager := startManager(t, "c1")
	manager.edit(func() { manager.life, manager.age = time.Hour, 50*time.Minute }) // due since 2 minutes or longer
	m := member(t, manager)
	before := m.Holder().Get()
	manager.edit(func() { manager.life = month })
	keeping(t, m)
	if name := next(t, manager.renews, "renewal"); name != m.NodeID() {
		t.Errorf("got a renewal of %s, want %s", name, m.NodeID())
	}
	for m.Holder().Get() == before {
		<-time.After(time.Millisecond) // until the answer has arrived
	}
	after, err := pki.LoadFile(m.path())
	if err != nil || !after.NotAfter().After(before.NotAfter()) || !after.Key().Equal(before.Key()) {
		t.Errorf("got stored credentials %v, error %v", after, err)
	}
	select {
	case <-m.ReopenSession():
		t.Error("got a request for a new session although the CA is the same")
	default:
	}
}

func TestFailedCertificateRenewalIsRetried(t *testing.T) {
	manager := startManager(t, "c1")
	manager.edit(func() { manager.life, manager.age = time.Hour, 50*time.Minute })
	m := member(t, manager)
	down := connect.NewError(connect.CodeUnavailable, "no leader")
	manager.edit(func() { manager.refusal, manager.life = down, month })
	if err := m.Renew(t.Context()); connect.CodeOf(err) != connect.CodeUnavailable {
		t.Errorf("got %v", err)
	}
	keeping(t, m)
	manager.edit(func() { manager.refusal = nil })
	next(t, manager.renews, "renewal")
}

func TestCARotationReopensSession(t *testing.T) {
	manager := startManager(t, "c1")
	m := member(t, manager)
	keeping(t, m)

	old := manager.ca
	fresh, bridge, err := old.Successor(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	roots := [][]byte{fresh.Certificate.Raw, old.Certificate.Raw}
	manager.edit(func() { manager.ca, manager.roots, manager.bridge = fresh, roots, bridge })
	trusting, err := manager.credentials.Get().Trusting(roots, bridge)
	if err != nil {
		t.Fatal(err)
	}
	manager.credentials.Set(trusting)
	m.ApplyDirectory(&warrenv1.Directory{Roots: roots, Bridge: bridge}, manager.addr)
	next(t, m.ReopenSession(), "request for a new session")
	if mine := m.Holder().Get(); !mine.Current() || !mine.Trusts(roots, bridge) {
		t.Error("got a certificate of the old CA, want one of the new CA")
	}

	// At the end of the rotation the cluster removes the old CA.
	manager.credentials.Set(manager.own(t, time.Now()))
	only := [][]byte{fresh.Certificate.Raw}
	changed := m.watch()
	m.ApplyDirectory(&warrenv1.Directory{Roots: only}, manager.addr)
	next(t, changed, "the end of the old CA")
	kept, err := pki.LoadFile(m.path())
	if err != nil || !kept.Trusts(only, nil) {
		t.Errorf("got stored credentials %v, error %v", kept, err)
	}
}

func TestFailedUnattendedJoinIsRetried(t *testing.T) {
	manager, dir := startManager(t, "c1"), t.TempDir()
	m := openIn(t, dir)
	file := filepath.Join(dir, "token")
	problems := make(chan error, 16)
	done := make(chan struct{})
	go func() {
		defer close(done)
		m.JoinUnattended(t.Context(), Unattended{TokenFile: file, Managers: []string{manager.addr}}, func(err error) { problems <- err })
	}()
	if err := next(t, problems, "a problem"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without the file: got %v", err)
	}
	if err := os.WriteFile(file, []byte(manager.worker()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	next(t, done, "joining")
	if m.NodeID() == "" {
		t.Error("got no member after joining")
	}
}

func TestUnattendedJoinStopsAfterManualJoin(t *testing.T) {
	manager, nowhere := startManager(t, "c1"), refusing(t)
	m := openIn(t, t.TempDir())
	problems := make(chan error, 16)
	done := make(chan struct{})
	go func() {
		defer close(done)
		m.JoinUnattended(t.Context(), Unattended{Token: manager.worker(), Managers: []string{nowhere}}, func(err error) { problems <- err })
	}()
	next(t, problems, "a problem")
	if _, err := m.Join(t.Context(), manager.worker(), []string{manager.addr}); err != nil {
		t.Fatal(err)
	}
	next(t, done, "the end of trying")
	for len(problems) > 1 {
		<-problems
	}
	if last := <-problems; last != nil {
		t.Errorf("got last problem %v, want none", last)
	}
}

func TestWaitForMembershipEndsWhenCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := openIn(t, t.TempDir()).Await(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
