package rafttransport_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/manager/state/rafttransport"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// authority issues certificates for tests.
type authority struct {
	t       testing.TB
	cluster string
	ca      *pki.CA
}

func newAuthority(t testing.TB, cluster string) *authority {
	t.Helper()
	ca, err := pki.NewCA(cluster, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return &authority{t, cluster, ca}
}

// issue returns credentials that are valid for the duration `life`.
func (a *authority) issue(role warrenv1.Role, name string, life time.Duration) *pki.Credentials {
	a.t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		a.t.Fatal(err)
	}
	cert, err := a.ca.Issue(&key.PublicKey, pki.Identity{Cluster: a.cluster, Role: role, Name: name}, life, time.Now())
	if err != nil {
		a.t.Fatal(err)
	}
	c, err := pki.New(key, cert, [][]byte{a.ca.Certificate.Raw}, nil)
	if err != nil {
		a.t.Fatal(err)
	}
	return c
}

func (a *authority) manager(name string) *pki.Credentials {
	return a.issue(warrenv1.Role_ROLE_MANAGER, name, time.Hour)
}

// manager is a server that serves raft's messages and an API on the same port, like a real manager.
type manager struct {
	*rafttransport.Transport
	id, addr string
	holder   *pki.Holder
	removed  sync.Map // the ids of the managers that this manager refuses
	listed   sync.Map // the ids of the managers that may have an expired certificate
	refused  atomic.Int64
	ledSince atomic.Value // time.Time
	excluded atomic.Bool
	ended    chan string // the ids of managers whose connections have ended
}

// start starts a manager's server on a port of its own.
func start(t testing.TB, id string, credentials *pki.Credentials) *manager {
	t.Helper()
	m := &manager{id: id, holder: pki.NewHolder(credentials), ended: make(chan string, 16)}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m.addr = l.Addr().String()
	m.Transport = rafttransport.New(rafttransport.Options{
		ID: id, Addr: m.addr, Credentials: m.holder, Logger: slog.New(slog.DiscardHandler), Timeout: 5 * time.Second,
		RemovedAt: func(id string) time.Time {
			at, removed := m.removed.Load(id)
			if !removed {
				return time.Time{}
			}
			m.refused.Add(1)
			return at.(time.Time)
		},
		LedSince: func() time.Time { led, _ := m.ledSince.Load().(time.Time); return led },
		Exclude:  func() { m.excluded.Store(true) },
		Listed:   func(id string) bool { _, listed := m.listed.Load(id); return listed },
		Ended:    func(id string) { m.ended <- id },
	})
	config := m.holder.ServerConfig()
	config.NextProtos = append(config.NextProtos, rafttransport.ALPN)
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	server := &http.Server{
		Protocols: protocols, TLSConfig: config,
		TLSNextProto: map[string]func(*http.Server, *tls.Conn, http.Handler){rafttransport.ALPN: m.Serve},
		Handler:      http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Proto) }),
		ErrorLog:     slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.ServeTLS(l, "", "") })
	t.Cleanup(func() {
		if err := errors.Join(m.Close(), server.Shutdown(t.Context()), server.Close()); err != nil && t.Context().Err() == nil {
			t.Error(err)
		}
		serving.Wait()
	})
	return m
}

// answer makes the manager answer raft's messages like a follower. It returns the number of
// answered messages.
func (m *manager) answer(t testing.TB) *atomic.Int64 {
	var n atomic.Int64
	stop := make(chan struct{})
	var answering sync.WaitGroup
	answering.Go(func() {
		for {
			select {
			case rpc := <-m.Consumer():
				n.Add(1)
				switch rpc.Command.(type) {
				case *raft.AppendEntriesRequest:
					rpc.Respond(&raft.AppendEntriesResponse{Term: 7, Success: true}, nil)
				case *raft.RequestVoteRequest:
					rpc.Respond(&raft.RequestVoteResponse{Granted: true}, nil)
				default:
					rpc.Respond(nil, errors.New("not expected here"))
				}
			case <-stop:
				return
			}
		}
	})
	t.Cleanup(func() { close(stop); answering.Wait() })
	return &n
}

func (m *manager) say(to, addr string) error {
	var answer raft.AppendEntriesResponse
	err := m.AppendEntries(raft.ServerID(to), raft.ServerAddress(addr), &raft.AppendEntriesRequest{Term: 7, PrevLogEntry: 1}, &answer)
	if err == nil && answer.Term != 7 {
		err = fmt.Errorf("the answer is %v", &answer)
	}
	return err
}

func TestRaftClusterOverTransport(t *testing.T) {
	a := newAuthority(t, "c1")
	nodes, stores := map[string]*consensus.Node{}, map[string]*state.Store{}
	managers := map[string]*manager{}
	for _, id := range []string{"m1", "m2", "m3"} {
		m := start(t, id, a.manager(id))
		store := state.NewStore()
		// On a busy machine, the managers need longer timeouts to keep their leader.
		node, err := consensus.Open(consensus.Options{ID: id, DataDir: t.TempDir(), Transport: m.Transport, Multiplier: 3, Logger: slog.New(slog.DiscardHandler)}, state.NewFSM(store))
		if err != nil {
			t.Fatal(err)
		}
		stop := make(chan struct{})
		var draining sync.WaitGroup
		draining.Go(func() {
			for {
				select {
				case <-node.Leadership():
				case <-stop:
					return
				}
			}
		})
		t.Cleanup(func() { _ = node.Close(); close(stop); draining.Wait() })
		nodes[id], stores[id], managers[id] = node, store, m
	}
	m1 := nodes["m1"]
	if err := m1.Bootstrap(managers["m1"].addr); err != nil {
		t.Fatal(err)
	}
	await(t, m1, func() bool { return m1.VerifyLeader(t.Context()) == nil })
	for _, id := range []string{"m2", "m3"} {
		index, err := m1.AddNonvoter(t.Context(), id, managers[id].addr)
		if err != nil {
			t.Fatal(err)
		}
		if err := nodes[id].AwaitApplied(t.Context(), index); err != nil {
			t.Fatal(err)
		}
		if err := m1.AddVoter(t.Context(), id, managers[id].addr); err != nil {
			t.Fatal(err)
		}
	}
	tx := state.New(time.Now())
	tx.Create(&warrenv1.Node{Meta: &warrenv1.Meta{Id: "n1"}, Facts: &warrenv1.NodeFacts{Hostname: "n1"}})
	if results, err := m1.Propose(t.Context(), tx); err != nil || results != nil {
		t.Fatal(results, err)
	}
	if err := m1.VerifyLeader(t.Context()); err != nil {
		t.Error(err)
	}
	for id, node := range nodes {
		if err := node.AwaitApplied(t.Context(), stores["m1"].Snapshot().Index()); err != nil || stores[id].Snapshot().Node("n1") == nil {
			t.Errorf("%s does not have it: %v", id, err)
		}
		if leader, addr := node.Leader(); leader != "m1" || addr != managers["m1"].addr {
			t.Errorf("%s takes %q at %q for the leader", id, leader, addr)
		}
	}
	// The other managers elect a new leader when the leader's machine is switched off.
	began := time.Now()
	if err := managers["m1"].Close(); err != nil {
		t.Fatal(err)
	}
	m2 := nodes["m2"]
	await(t, m2, func() bool { id, _ := m2.Leader(); return id == "m2" || id == "m3" })
	t.Logf("another led after %v", time.Since(began))
}

// await waits until a condition is true. It checks the condition whenever the leader or the
// membership changes.
func await(t testing.TB, n *consensus.Node, is func() bool) {
	t.Helper()
	for {
		changed := n.Changed()
		if is() {
			return
		}
		select {
		case <-changed:
		case <-time.After(time.Minute):
			t.Fatal("waited for a minute")
		}
	}
}

func TestRaftTransportSharesPortWithAPI(t *testing.T) {
	a := newAuthority(t, "c1")
	m := start(t, "m1", a.manager("m1"))
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: pki.NewHolder(a.manager("m2")).ClientConfig(), ForceAttemptHTTP2: true}}
	defer client.CloseIdleConnections()
	res, err := client.Get("https://" + m.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if said, err := io.ReadAll(res.Body); string(said) != "HTTP/2.0" {
		t.Errorf("it said %q, %v", said, err)
	}
}

func TestRaftTransportRefusesInvalidCertificates(t *testing.T) {
	a, foreign := newAuthority(t, "c1"), newAuthority(t, "c1")
	m := start(t, "m1", a.manager("m1"))
	heard := m.answer(t)
	friend := start(t, "m2", a.manager("m2"))
	if err := friend.say("m1", m.addr); err != nil {
		t.Fatalf("a manager: %v", err)
	}
	if heard.Load() != 1 {
		t.Fatalf("%d messages were heard", heard.Load())
	}
	for who, credentials := range map[string]*pki.Credentials{
		"a manager of another CA":  foreign.manager("m3"),
		"an agent":                 a.issue(warrenv1.Role_ROLE_AGENT, "n1", time.Hour),
		"an administrator":         a.issue(warrenv1.Role_ROLE_ADMIN, "root", time.Hour),
		"an expired manager":       a.issue(warrenv1.Role_ROLE_MANAGER, "m3", -time.Minute),
		"a manager from elsewhere": newAuthority(t, "c2").manager("m3"),
	} {
		// This client does not verify the server's certificate, like an attacker's program.
		config := pki.NewHolder(credentials).ClientConfig()
		config.NextProtos, config.VerifyConnection = []string{rafttransport.ALPN}, nil
		conn, err := tls.Dial("tcp", m.addr, config)
		if err != nil {
			continue // the server has refused the connection during the handshake, which is also correct
		}
		if n, err := conn.Read(make([]byte, 1)); err == nil {
			t.Errorf("%s was answered %d bytes", who, n)
		}
		conn.Close()
	}
	if nobody, err := tls.Dial("tcp", m.addr, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{rafttransport.ALPN}}); err == nil {
		if _, err := nobody.Read(make([]byte, 1)); err == nil {
			t.Error("somebody without a certificate was answered")
		}
		nobody.Close()
	}
	if heard.Load() != 1 {
		t.Errorf("%d messages were heard", heard.Load())
	}
}

func TestRaftTransportVerifiesDialedManager(t *testing.T) {
	a := newAuthority(t, "c1")
	caller := start(t, "m1", a.manager("m1"))
	for who, c := range map[string]struct {
		credentials *pki.Credentials
		says        string
	}{
		"another manager":        {a.manager("m3"), "manager m3 answers at this address"},
		"an agent":               {a.issue(warrenv1.Role_ROLE_AGENT, "m2", time.Hour), "only managers take part"},
		"a manager of elsewhere": {newAuthority(t, "c1").manager("m2"), "not issued by this cluster's CA"},
	} {
		m := start(t, "m2", c.credentials)
		heard := m.answer(t)
		if err := caller.say("m2", m.addr); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", who, err)
		}
		if heard.Load() != 0 {
			t.Errorf("%s heard %d messages", who, heard.Load())
		}
	}
}

func TestRaftTransportRefusesRemovedManager(t *testing.T) {
	a := newAuthority(t, "c1")
	m1, m2, m3 := start(t, "m1", a.manager("m1")), start(t, "m2", a.manager("m2")), start(t, "m3", a.manager("m3"))
	for _, m := range []*manager{m1, m2, m3} {
		m.answer(t)
	}
	if err := errors.Join(m2.say("m1", m1.addr), m1.say("m2", m2.addr), m3.say("m2", m2.addr)); err != nil {
		t.Fatal(err)
	}
	m1.removed.Store("m2", time.Now())
	m1.Recheck()
	if err := m1.say("m2", m2.addr); err == nil || !strings.Contains(err.Error(), "no longer a member") {
		t.Errorf("it was told: %v", err)
	}
	if err := m3.say("m2", m2.addr); err != nil {
		t.Errorf("before it knows of its removal: %v", err)
	}
	// It had a leader at the time of the removal, so m1 was only cut off when it was recovered.
	m2.ledSince.Store(time.Now().Add(-time.Hour))
	if err := m2.say("m1", m1.addr); err == nil || !strings.Contains(err.Error(), "a cluster of its own") || m2.Removed() {
		t.Errorf("while it had a leader, it was answered: %v", err)
	}
	m2.ledSince.Store(time.Now().Add(time.Hour)) // it had none
	if m2.say("m1", m1.addr) == nil || !m2.Removed() || !m2.excluded.Load() {
		t.Error("it does not know of its removal")
	}
	// With m3, which does not know of the removal, it could elect a leader.
	if m2.say("m3", m3.addr) == nil || m3.say("m2", m2.addr) == nil {
		t.Error("it still takes part in the cluster")
	}
	if err := m3.say("m1", m1.addr); err != nil {
		t.Errorf("the others: %v", err)
	}
}

func TestRaftConnectionEndsWhenCertificateExpires(t *testing.T) {
	a := newAuthority(t, "c1")
	m1, m2 := start(t, "m1", a.manager("m1")), start(t, "m2", a.manager("m2"))
	m1.answer(t)
	// On a busy machine, a certificate may expire before the connection is open. Then use one that is
	// valid for longer.
	for life := 2 * time.Second; ; life *= 2 {
		m2.holder.Set(a.issue(warrenv1.Role_ROLE_MANAGER, "m2", life))
		err := m2.say("m1", m1.addr)
		if err == nil {
			break
		}
		if life > 30*time.Second {
			t.Fatal(err)
		}
	}
	for began := time.Now(); m2.say("m1", m1.addr) == nil; time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			t.Fatal("it is still answered")
		}
	}
	m2.holder.Set(a.manager("m2"))
	if err := m2.say("m1", m1.addr); err != nil {
		t.Errorf("with a new certificate: %v", err)
	}
}

// All managers were switched off until their certificates had expired. They can issue new ones only
// after they have elected a leader.
func TestRaftAcceptsExpiredCertificatesOfListedManagers(t *testing.T) {
	a := newAuthority(t, "c1")
	expired := func() (string, *pki.Credentials) {
		key, err := pki.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		name, err := pki.NameOf(&key.PublicKey)
		if err != nil {
			t.Fatal(err)
		}
		cert, err := a.ca.Issue(&key.PublicKey, pki.Identity{Cluster: a.cluster, Role: warrenv1.Role_ROLE_MANAGER, Name: name}, -time.Minute, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		c, err := pki.New(key, cert, [][]byte{a.ca.Certificate.Raw}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return name, c
	}
	id1, c1 := expired()
	id2, c2 := expired()
	m1, m2 := start(t, id1, c1), start(t, id2, c2)
	m1.answer(t)
	m2.listed.Store(id1, true)
	if m2.say(id1, m1.addr) == nil {
		t.Error("a manager that is not listed was answered")
	}
	m1.listed.Store(id2, true)
	if err := m2.say(id1, m1.addr); err != nil {
		t.Error(err)
	}
	// Somebody with the CA's key can issue a certificate with the name of the manager.
	thief := start(t, id2, a.issue(warrenv1.Role_ROLE_MANAGER, id2, -time.Minute))
	thief.listed.Store(id1, true)
	if thief.say(id1, m1.addr) == nil {
		t.Error("a manager with another key was answered")
	}
}

func TestRaftTransportReconnectsToRestartedManager(t *testing.T) {
	a := newAuthority(t, "c1")
	m1, m2 := start(t, "m1", a.manager("m1")), start(t, "m2", a.manager("m2"))
	m2.answer(t)
	for range 20 {
		var all sync.WaitGroup
		for range 8 { // a candidate sends requests for votes and for pre-votes at the same time
			all.Go(func() {
				var vote raft.RequestVoteResponse
				err := m1.RequestVote("m2", raft.ServerAddress(m2.addr), &raft.RequestVoteRequest{}, &vote)
				if err != nil || !vote.Granted {
					t.Errorf("the vote is %v, %v", &vote, err)
				}
			})
		}
		all.Wait()
		m2.removed.Store("m1", time.Now())
		m2.Recheck() // this closes the connections that m1 keeps open
		m2.removed.Delete("m1")
	}
}

func TestRaftTransportReachesManagerWithNewAddress(t *testing.T) {
	a := newAuthority(t, "c1")
	m1, m2, m3 := start(t, "m1", a.manager("m1")), start(t, "m2", a.manager("m2")), start(t, "m3", a.manager("m3"))
	m2.answer(t)
	before := m3.addr // another manager may have the old address now
	if m1.say("m2", before) == nil {
		t.Fatal("m3 has answered as m2")
	}
	m1.Heard(m2.EncodePeer("m2", raft.ServerAddress(m2.addr)))
	if err := m1.say("m2", before); err != nil {
		t.Errorf("m2 at its new address: %v", err)
	}
	if at := m1.ReachedAt("m2"); at != m2.addr {
		t.Errorf("m2 answered at %s, not at %s", m2.addr, at)
	}
	m1.Heard(m2.EncodePeer("m2", raft.ServerAddress(before)))
	if err := m1.say("m2", m2.addr); err != nil {
		t.Errorf("m2 at the address in the list of members: %v", err)
	}
}

func TestRaftTransportReportsEndedConnections(t *testing.T) {
	a := newAuthority(t, "c1")
	one, other := start(t, "m1", a.manager("m1")), start(t, "m2", a.manager("m2"))
	other.answer(t)
	if err := one.say(other.id, other.addr); err != nil {
		t.Fatal(err)
	}
	if len(other.ended) > 0 {
		t.Error("reported a connection that is still open")
	}
	if err := one.Close(); err != nil {
		t.Fatal(err)
	}
	if id := <-other.ended; id != one.id {
		t.Errorf("reported the end of a connection of %s, expected %s", id, one.id)
	}
}

func TestRefusesOnlyIfNoProgramListens(t *testing.T) {
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		return l
	}
	if rafttransport.Refuses(t.Context(), listen().Addr().String()) {
		t.Error("a program listens, but does not answer: reported as refused")
	}
	// Refuses waits only 100 ms, and reports a slower machine as not refusing. So one success is enough.
	const attempts = 50
	for range attempts {
		l := listen()
		go func() { // like a process that ends while Refuses has a connection
			if conn, err := l.Accept(); err == nil {
				_, _ = l.Close(), conn.Close()
			}
		}()
		addr := l.Addr().String()
		whileEnding := rafttransport.Refuses(t.Context(), addr)
		if whileEnding && rafttransport.Refuses(t.Context(), addr) { // now no program listens
			return
		}
	}
	t.Errorf("the program has ended: not reported as refused in %d attempts", attempts)
}

func TestRaftTransportIdentifiesPeerByIDAndAddress(t *testing.T) {
	a := newAuthority(t, "c1")
	m := start(t, "m1", a.manager("m1"))
	if got := string(m.EncodePeer("m1", "1.2.3.4:5")); got != "m1@"+m.addr {
		t.Errorf("it stands for election as %q", got)
	}
	m.SetAddr("10.0.0.1:7420")
	if got := string(m.EncodePeer("m1", "1.2.3.4:5")); got != "m1@10.0.0.1:7420" || m.LocalAddr() != "10.0.0.1:7420" {
		t.Errorf("it stands for election as %q", got)
	}
	if got := string(m.EncodePeer("m2", "10.0.0.1:7420")); got != "m2@10.0.0.1:7420" {
		t.Errorf("another is %q", got)
	}
}
