package forward

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func getNode(ref string) *warrenv1.GetNodeRequest {
	return &warrenv1.GetNodeRequest{Ref: ref}
}

func updateNode(size int) *warrenv1.UpdateNodeRequest {
	return &warrenv1.UpdateNodeRequest{Ref: "n", Spec: &warrenv1.NodeSpec{Labels: map[string]string{"a": strings.Repeat("x", size)}}}
}

// refusedUpdate calls UpdateNode on a manager with a short electionWait, and returns the error. If the
// machine is so busy that there was no connection to the leader in this time, refusedUpdate calls again.
func refusedUpdate(ctx context.Context, t *testing.T, nodes warrenv1connect.NodeServiceClient) error {
	t.Helper()
	for range 100 {
		_, err := nodes.UpdateNode(ctx, updateNode(1))
		if err == nil || !strings.Contains(err.Error(), errNoConnection.Error()) {
			return err
		}
	}
	return errNoConnection
}

func watchService() *warrenv1.WatchServiceRequest {
	return &warrenv1.WatchServiceRequest{Ref: "web"}
}

func TestForwardedCallKeepsOriginalCaller(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	elect(leader, follower)
	for name, options := range protocols {
		t.Run(name, func(t *testing.T) {
			ctx, info := connect.NewClientContext(t.Context())
			res, err := r.nodes(follower, options...).GetNode(ctx, getNode("n"))
			if err != nil {
				t.Fatal(err)
			}
			if by := res.GetEntry().GetNode().GetMeta().GetId(); by != "m1" || info.ResponseHeader().Get("Test-Header") != "head" || info.ResponseTrailer().Get("Test-Trailer") != "tail" {
				t.Errorf("answered by %s with header %v, trailer %v", by, info.ResponseHeader(), info.ResponseTrailer())
			}
			who := <-leader.seen
			if who.Role != warrenv1.Role_ROLE_ADMIN || who.Name != "ann" || who.Via != "m2" || len(who.Key) == 0 || who.Addr == "" || who.Issuer == "" {
				t.Errorf("the leader took the caller for %+v", who)
			}

			stream, err := rpctest.Read(r.services(follower, options...).WatchService(t.Context(), watchService()))
			if err != nil {
				t.Fatal(err)
			}
			defer stream.Close()
			if !stream.Receive() || stream.Msg().GetService().GetMeta().GetId() != "m1" {
				t.Errorf("the stream brought %v, %v", stream.Msg(), stream.Err())
			}
			<-leader.seen

			attend(t, r.sessions(follower, options...), leader)
		})
	}
}

// attend opens an agent's session, and exchanges messages in both directions, one at a time.
func attend(t *testing.T, sessions warrenv1connect.SessionServiceClient, leader *manager) {
	t.Helper()
	session, err := sessions.Attend(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := session.Send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Heartbeat{Heartbeat: &warrenv1.Heartbeat{}}}); err != nil {
			t.Fatal(err)
		}
		if m, err := session.Receive(); err != nil || m.GetWelcome() == nil {
			t.Fatalf("received %v, %v", m, err)
		}
	}
	if who := <-leader.seen; who.Role != warrenv1.Role_ROLE_AGENT || who.Name != "agent1" {
		t.Errorf("the leader took the agent for %+v", who)
	}
	if err := session.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if _, err := session.Receive(); !errors.Is(err, io.EOF) {
		t.Errorf("the end of the session is %v", err)
	}
	if err := session.Close(); err != nil {
		t.Error(err)
	}
}

func TestForwardedStreamEndedByLeader(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	elect(leader, follower)
	for name, options := range protocols {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			session, err := r.sessions(follower, options...).Attend(ctx)
			if err != nil {
				t.Fatal(err)
			}
			if err := session.Send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Hello{Hello: &warrenv1.Hello{}}}); err != nil {
				t.Fatal(err)
			}
			<-leader.seen
			// The caller has not ended the request.
			if m, err := session.Receive(); connect.CodeOf(err) != connect.CodeAborted {
				t.Errorf("received %v, %v", m, err)
			}
		})
	}
}

func TestManagerAnswersCallsAboutItself(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	elect(leader, follower)
	h := r.dial(follower, r.admin())
	version, err := warrenv1connect.NewClusterServiceClient(rpc.NewClient(h, "https://"+follower.addr)).GetVersion(t.Context(), &warrenv1.GetVersionRequest{})
	if err != nil || version.GetVersion() != "m2" {
		t.Errorf("got %v, %v", version, err)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+follower.addr+"/healthy", nil)
	if err != nil {
		t.Fatal(err)
	}
	res, err := h.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if text, err := io.ReadAll(res.Body); err != nil || string(text) != "m2" {
		t.Errorf("got %q, %v", text, err)
	}
}

func TestJoinCallForwardedWithoutCertificate(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	elect(leader, follower)
	for name, who := range map[string]*pki.Credentials{"none": nil, "of another cluster": newTestCluster(t).admin()} {
		h := r.dial(follower, r.admin())
		config := h.Transport.(*http.Transport).TLSClientConfig
		config.GetClientCertificate = nil
		if who != nil {
			config.GetClientCertificate = pki.NewHolder(who).ClientConfig().GetClientCertificate
		}
		joined, err := warrenv1connect.NewMembershipServiceClient(rpc.NewClient(h, "https://"+follower.addr)).Join(t.Context(), &warrenv1.JoinRequest{})
		if err != nil || joined.GetName() != "m1" {
			t.Fatalf("%s: got %v, %v", name, joined, err)
		}
		if who := <-leader.seen; who.Role != warrenv1.Role_ROLE_ANONYMOUS || who.Via != "m2" {
			t.Errorf("%s: the leader took the caller for %+v", name, who)
		}
		// The follower does not forward any other call of this caller. It refuses the call itself,
		// because only the follower knows why the caller's certificate is not valid.
		if status, _ := r.raw(t, h, follower, "/warren.v1.NodeService/GetNode", http.Header{}); status != http.StatusOK {
			t.Fatalf("%s: status %d", name, status)
		}
		if here := <-follower.seen; here.Role != warrenv1.Role_ROLE_ANONYMOUS || (here.Refused != nil) != (who != nil) {
			t.Errorf("%s: taken for %+v", name, here)
		}
	}
}

// raw makes a call with a header, without a generated client.
func (r *testCluster) raw(t *testing.T, h *http.Client, m *manager, path string, header http.Header) (status int, answer http.Header) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+m.addr+path, strings.NewReader(`{"ref":"n"}`))
	if err != nil {
		t.Fatal(err)
	}
	req.Header = header
	req.Header.Set("Content-Type", "application/json")
	res, err := h.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	return res.StatusCode, res.Header
}

func TestForwardIgnoresForgedCallerHeader(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	elect(leader, follower)
	root := http.Header{}
	caller.Forward(root, caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true})
	forged := root.Get("Warren-Caller")
	viewer := r.credentials(warrenv1.Role_ROLE_VIEWER, "eve")
	for name, to := range map[string]*manager{"the leader": leader, "a follower": follower} {
		for _, http1 := range []bool{false, true} {
			h := r.dial(to, viewer)
			header := http.Header{"Warren-Caller": {forged}}
			if http1 {
				// The proxy drops the headers that are named in the header Connection. It must not
				// drop the caller's name.
				protocols := new(http.Protocols)
				protocols.SetHTTP1(true)
				h.Transport.(*http.Transport).Protocols = protocols
				h.Transport.(*http.Transport).TLSClientConfig.NextProtos = []string{"http/1.1"}
				header.Set("Connection", "Warren-Caller")
			}
			if status, _ := r.raw(t, h, to, "/warren.v1.NodeService/GetNode", header); status != http.StatusOK {
				t.Fatalf("%s: status %d", name, status)
			}
			if who := <-leader.seen; who.Role != warrenv1.Role_ROLE_VIEWER || who.Name != "eve" || who.Local {
				t.Errorf("%s: taken for %+v", name, who)
			}
			// A call that the caller's role does not permit is not forwarded: the API on the called
			// manager refuses it.
			r.raw(t, h, to, "/warren.v1.NodeService/UpdateNode", http.Header{"Warren-Caller": {forged}})
			if who := <-to.seen; who.Role != warrenv1.Role_ROLE_VIEWER || who.Via != "" {
				t.Errorf("%s: a write went on as %+v", name, who)
			}
		}
	}
}

func TestManagersForwardCallOnlyOnce(t *testing.T) {
	r := newTestCluster(t)
	a, b, c := r.manager("m1"), r.manager("m2"), r.manager("m3")
	a.cluster.set(b.leader())
	b.cluster.set(c.leader())
	c.cluster.set(a.leader())
	a.forwarder.electionWait = 300 * time.Millisecond
	for name, options := range protocols {
		ctx, info := connect.NewClientContext(t.Context())
		err := refusedUpdate(ctx, t, r.nodes(a, options...))
		if connect.CodeOf(err) != connect.CodeUnavailable || !strings.Contains(err.Error(), "says that it is not") {
			t.Errorf("%s: got %v", name, err)
		}
		if info.ResponseHeader().Get(UnexecutedHeader) != "true" {
			t.Errorf("%s: %v is not marked as not executed", name, err)
		}
	}
	if len(a.seen)+len(b.seen)+len(c.seen) > 0 {
		t.Error("a manager has executed the call")
	}
	// Manager m9 has already forwarded this call, so m1 does not forward it again.
	h := r.dial(a, r.credentials(warrenv1.Role_ROLE_MANAGER, "m9"))
	header := http.Header{}
	caller.Forward(header, caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "ann"})
	if status, answer := r.raw(t, h, a, "/warren.v1.NodeService/GetNode", header); status != http.StatusServiceUnavailable || answer.Get(UnexecutedHeader) == "" {
		t.Errorf("status %d, header %v", status, answer)
	}
}

func TestLeaveManagerRefusedIfForwarded(t *testing.T) {
	r := newTestCluster(t)
	m := r.manager("m1")
	elect(m)
	header := http.Header{}
	caller.Forward(header, caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true})
	h := r.dial(m, r.credentials(warrenv1.Role_ROLE_MANAGER, "m9"))
	if status, _ := r.raw(t, h, m, "/warren.v1.ManagerService/LeaveManager", header); status != http.StatusForbidden {
		t.Errorf("status %d", status)
	}
}

func TestForwardedCallWaitsForElection(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	answered := make(chan error, 1)
	go func() {
		_, err := r.nodes(follower).UpdateNode(t.Context(), updateNode(1))
		answered <- err
	}()
	// Before this election, no manager could answer the call.
	elect(leader, follower)
	if err := <-answered; err != nil {
		t.Error(err)
	}
}

func TestUnexecutedCallForwardedToNextLeader(t *testing.T) {
	r := newTestCluster(t)
	gone, deposed, leader, follower := r.manager("m1"), r.manager("m2"), r.manager("m3"), r.manager("m4")
	gone.kill()
	deposed.cluster.set(leader.leader())
	elect(leader)
	for name, options := range protocols {
		for what, first := range map[string]*manager{"gone": gone, "deposed": deposed} {
			follower.cluster.set(first.leader())
			follower.retries.beforeNext(func() { follower.cluster.set(leader.leader()) })
			res, err := r.nodes(follower, options...).UpdateNode(t.Context(), updateNode(1000))
			if err == nil && len(res.GetNode().GetSpec().GetLabels()["a"]) != 1000 {
				err = errors.New("something of the call was lost")
			}
			if err != nil {
				t.Errorf("%s, %s: %v", name, what, err)
			}
		}
	}
}

func TestUnexecutedCallForwardedToLeaderAgain(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	elect(leader, follower)
	for name, options := range protocols {
		refusals := 2
		leader.hold = func(ctx context.Context) error {
			if refusals--; refusals < 0 {
				return nil
			}
			info, _ := connect.CallInfoForServerContext(ctx)
			info.ResponseHeader().Set(UnexecutedHeader, "true")
			return connect.NewError(connect.CodeUnavailable, "about to lead")
		}
		if _, err := r.nodes(follower, options...).UpdateNode(t.Context(), updateNode(1)); err != nil || refusals != -1 {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestManagerAnswersWaitingCallOnceElected(t *testing.T) {
	r := newTestCluster(t)
	gone, m := r.manager("m1"), r.manager("m2")
	gone.kill()
	m.cluster.set(gone.leader())
	m.retries.beforeNext(func() { elect(m) })
	res, err := r.nodes(m).UpdateNode(t.Context(), updateNode(10))
	if err != nil || res.GetNode().GetMeta().GetId() != "m2" || len(res.GetNode().GetSpec().GetLabels()["a"]) != 10 {
		t.Errorf("got %v, %v", res, err)
	}
}

func TestForwardedWriteNotRepeatedAfterLeaderKilled(t *testing.T) {
	r := newTestCluster(t)
	leader, next, follower := r.manager("m1"), r.manager("m2"), r.manager("m3")
	elect(next)
	elect(leader, follower)
	leader.hold = func(ctx context.Context) error {
		follower.cluster.set(next.leader())
		go leader.kill()
		<-ctx.Done()
		return ctx.Err()
	}
	ctx, info := connect.NewClientContext(t.Context())
	_, err := r.nodes(follower).UpdateNode(ctx, updateNode(1))
	if connect.CodeOf(err) != connect.CodeUnavailable || !strings.Contains(err.Error(), "check whether the call has taken effect") {
		t.Errorf("got %v", err)
	}
	if info.ResponseHeader().Has(UnexecutedHeader) {
		t.Error("it is marked as not executed")
	}
	if len(next.seen) > 0 {
		t.Error("it was repeated")
	}
}

func TestForwardedWriteNotRepeatedAfterNetworkFailure(t *testing.T) {
	r := newTestCluster(t)
	leader, next, follower := r.manager("m1"), r.manager("m2"), r.manager("m3")
	network := r.proxy(leader)
	elect(leader)
	elect(next)
	follower.forwarder.pingTimeout = time.Minute // the call must end earlier, because there is a new leader
	follower.cluster.set(Leader{ID: "m1", Addr: network.addr, Since: time.Now()})
	leader.hold = func(context.Context) error {
		network.dead.Store(true)
		follower.cluster.set(next.leader())
		return nil
	}
	began := time.Now()
	_, err := r.nodes(follower).UpdateNode(t.Context(), updateNode(1))
	if connect.CodeOf(err) != connect.CodeUnavailable || !strings.Contains(err.Error(), "check whether the call has taken effect") {
		t.Errorf("got %v", err)
	}
	if took := time.Since(began); took > 30*time.Second {
		t.Errorf("it took %v", took)
	}
	if len(next.seen) > 0 {
		t.Error("it was repeated")
	}
}

// The connection can fail after the leader has ended the stream, because the call ends when the
// leadership does.
func TestStreamHasOnlyOneEnd(t *testing.T) {
	end := frame(frameConnectEnd, []byte(`{"error":{"code":"unavailable"}}`))
	lost := errors.New("the connection was lost")
	for name, first := range map[string][]byte{"after a message": frame(0, []byte("message")), "after the end": end} {
		response := &http.Response{Header: http.Header{"Content-Type": {"application/connect+proto"}}, Body: io.NopCloser(io.MultiReader(bytes.NewReader(first), iotest.ErrReader(lost)))}
		body := newResponseBody(&attempt{call: t.Context()}, response)
		got, err := io.ReadAll(body)
		if err != nil || bytes.Count(got, []byte("unavailable")) != 1 {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestForwardedStreamEndsWhenLeadershipEnds(t *testing.T) {
	for name, options := range protocols {
		for what, lose := range map[string]func(leader, next, follower *manager){
			"killed":               func(leader, _, _ *manager) { leader.kill() },
			"deposed":              func(leader, next, _ *manager) { elect(next, leader) },
			"deposed and unaware":  func(_, next, follower *manager) { elect(next, follower) },
			"this manager stops":   func(_, _, follower *manager) { follower.forwarder.Close() },
			"this manager follows": func(leader, _, follower *manager) { elect(follower, leader) },
		} {
			t.Run(name+"/"+what, func(t *testing.T) {
				r := newTestCluster(t)
				leader, next, follower := r.manager("m1"), r.manager("m2"), r.manager("m3")
				elect(leader, follower)
				stream, err := rpctest.Read(r.services(follower, options...).WatchService(t.Context(), watchService()))
				if err != nil {
					t.Fatal(err)
				}
				defer stream.Close()
				if !stream.Receive() {
					t.Fatal(stream.Err())
				}
				lose(leader, next, follower)
				if stream.Receive() || connect.CodeOf(stream.Err()) != connect.CodeUnavailable || !rpc.IsRemote(stream.Err()) {
					t.Errorf("the stream ended with %v", stream.Err())
				}
			})
		}
	}
}

func TestForwardedStreamOfSilentCallerEndsWhenLeadershipEnds(t *testing.T) {
	for what, lose := range map[string]func(leader, next, follower *manager){
		"deposed and unaware": func(_, next, follower *manager) { elect(next, follower) },
		"this manager stops":  func(_, _, follower *manager) { follower.forwarder.Close() },
	} {
		t.Run(what, func(t *testing.T) {
			r := newTestCluster(t)
			leader, next, follower := r.manager("m1"), r.manager("m2"), r.manager("m3")
			elect(leader, follower)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			session, err := r.sessions(follower).Attend(ctx)
			if err != nil {
				t.Fatal(err)
			}
			if err := session.Send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Heartbeat{Heartbeat: &warrenv1.Heartbeat{}}}); err != nil {
				t.Fatal(err)
			}
			if _, err := session.Receive(); err != nil {
				t.Fatal(err)
			}
			lose(leader, next, follower)
			if m, err := session.Receive(); connect.CodeOf(err) != connect.CodeUnavailable {
				t.Errorf("received %v, %v", m, err)
			}
		})
	}
}

func TestStreamOnLeaderEndsWhenLeadershipLost(t *testing.T) {
	r := newTestCluster(t)
	leader := r.manager("m1")
	elect(leader)
	stream, err := rpctest.Read(r.services(leader).WatchService(t.Context(), watchService()))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if !stream.Receive() {
		t.Fatal(stream.Err())
	}
	leader.cluster.set(Leader{Since: time.Now()})
	if stream.Receive() || connect.CodeOf(stream.Err()) != connect.CodeUnavailable {
		t.Errorf("the stream ended with %v", stream.Err())
	}
}

func TestForwardedStreamContinuesIfLeaderReelected(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	elect(leader, follower)
	session, err := r.sessions(follower).Attend(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	beat := func() {
		t.Helper()
		if err := session.Send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Heartbeat{Heartbeat: &warrenv1.Heartbeat{}}}); err != nil {
			t.Fatal(err)
		}
		if _, err := session.Receive(); err != nil {
			t.Fatal(err)
		}
	}
	beat()
	follower.cluster.set(Leader{Since: time.Now()})
	beat()
	elect(leader, follower)
	beat()
	before := leader.conns.Load()
	follower.holder.Set(r.credentials(warrenv1.Role_ROLE_MANAGER, "m2"))
	if _, err := r.nodes(follower).GetNode(t.Context(), getNode("n")); err != nil {
		t.Fatal(err)
	}
	beat()
	if leader.conns.Load() != before+1 {
		t.Errorf("%d connections, want one more than %d for the new certificate", leader.conns.Load(), before)
	}
	if err := errors.Join(session.CloseSend(), session.Close()); err != nil {
		t.Error(err)
	}
}

func TestReadsWithoutLeaderMarkedAsStale(t *testing.T) {
	r := newTestCluster(t)
	m := r.manager("m1")
	lost := time.Now().Add(-time.Hour)
	m.cluster.set(Leader{Since: lost})
	for name, options := range protocols {
		began := time.Now()
		ctx, info := connect.NewClientContext(t.Context())
		if _, err := r.nodes(m, options...).GetNode(ctx, getNode("n")); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if info.ResponseHeader().Get(StaleHeader) != "true" || info.ResponseHeader().Get(LeaderlessHeader) != lost.UTC().Format(time.RFC3339) || m.stale.Load() == 0 {
			t.Errorf("%s: the header is %v", name, info.ResponseHeader())
		}
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("%s: it took %v", name, took)
		}
	}
	elect(m)
	m.stale.Store(0)
	ctx, info := connect.NewClientContext(t.Context())
	if _, err := r.nodes(m).GetNode(ctx, getNode("n")); err != nil || info.ResponseHeader().Get(StaleHeader) != "" || m.stale.Load() != 0 {
		t.Errorf("with a leader: %v, %v", info.ResponseHeader(), err)
	}
}

// A removed manager that returns must not keep clients from the managers of the cluster.
func TestRemovedManagerSendsReadsToOtherManagers(t *testing.T) {
	r := newTestCluster(t)
	m := r.manager("m1")
	m.cluster.refusal = errors.New("it was removed")
	m.cluster.set(Leader{Since: time.Now().Add(-time.Hour)})
	ctx, info := connect.NewClientContext(t.Context())
	_, err := r.nodes(m).GetNode(ctx, getNode("n"))
	if connect.CodeOf(err) != connect.CodeFailedPrecondition || !strings.Contains(err.Error(), "it was removed") {
		t.Errorf("got %v", err)
	}
	if h := info.ResponseHeader(); h.Get(UnexecutedHeader) != "true" || !h.Has(LeaderlessHeader) || h.Has(StaleHeader) {
		t.Errorf("the header is %v", h)
	}
}

func TestWritesWithoutLeaderRefused(t *testing.T) {
	r := newTestCluster(t)
	m, alive, dead := r.manager("m1"), r.manager("m2"), r.manager("m3")
	dead.kill()
	lost := time.Now().Add(-time.Hour)
	m.cluster.set(Leader{Since: lost})
	m.cluster.peers = []Peer{{"m2", "barn", alive.addr}, {"m3", "shed", dead.addr}, {"m4", "attic", alive.addr}}
	for name, options := range protocols {
		began := time.Now()
		ctx, info := connect.NewClientContext(t.Context())
		_, err := r.nodes(m, options...).UpdateNode(ctx, updateNode(1))
		if connect.CodeOf(err) != connect.CodeUnavailable {
			t.Errorf("%s: got %v", name, err)
		}
		for _, part := range []string{"barn at " + alive.addr + " answers", "shed at " + dead.addr + " does not", "connection refused", "attic", "manager m2 answered instead of manager m4", "cluster recover"} {
			if !strings.Contains(fmt.Sprint(err), part) {
				t.Errorf("%s: %q does not say %q", name, err, part)
			}
		}
		if info.ResponseHeader().Get(UnexecutedHeader) != "true" || !info.ResponseHeader().Has(LeaderlessHeader) {
			t.Errorf("%s: %v lacks its marks", name, err)
		}
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("%s: it took %v", name, took)
		}
	}
}

func TestCanceledCallStopsWaitingForLeader(t *testing.T) {
	r := newTestCluster(t)
	m := r.manager("m1")
	ctx, cancel := context.WithCancel(t.Context())
	served := make(chan struct{})
	inner := m.server.Handler
	m.server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer close(served)
		time.AfterFunc(50*time.Millisecond, cancel)
		inner.ServeHTTP(w, r)
	})
	began := time.Now()
	if _, err := r.nodes(m).UpdateNode(ctx, updateNode(1)); connect.CodeOf(err) != connect.CodeCanceled {
		t.Errorf("got %v", err)
	}
	<-served
	if took := time.Since(began); took > 30*time.Second {
		t.Errorf("the wait went on for %v", took)
	}
}

func TestCanceledCallAlsoCanceledOnLeader(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	elect(leader, follower)
	ended := make(chan struct{})
	leader.hold = func(ctx context.Context) error {
		<-ctx.Done()
		close(ended)
		return ctx.Err()
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-leader.seen
		cancel()
	}()
	if _, err := r.nodes(follower).UpdateNode(ctx, updateNode(1)); connect.CodeOf(err) != connect.CodeCanceled {
		t.Errorf("got %v", err)
	}
	<-ended
}

// A user may leave while the program on a node reads nothing. Then the leader must stop the
// program.
func TestForwardedStreamEndsOnLeaderWhileUploadBlocked(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	elect(leader, follower)
	ended := make(chan struct{})
	leader.relay = func(ctx context.Context, stream warrenv1connect.SessionServiceRelayServerStream) error {
		defer close(ended)
		if err := stream.Send(&warrenv1.RelayResponse{}); err != nil {
			return err
		}
		<-ctx.Done()
		return ctx.Err()
	}
	ctx, cancel := context.WithCancel(t.Context())
	stream, err := r.sessions(follower).Relay(ctx)
	if err != nil {
		t.Fatal(err)
	}
	sent := make(chan struct{}, 100)
	go func() {
		data := make([]byte, 256<<10)
		_, _ = rand.Read(data) // cannot be compressed
		for stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_VolumeData{VolumeData: &warrenv1.VolumeData{Data: data}}}) == nil {
			sent <- struct{}{}
		}
	}()
	if _, err := stream.Receive(); err != nil {
		t.Fatal(err)
	}
	for blocked := false; !blocked; {
		select {
		case <-sent:
		case <-time.After(300 * time.Millisecond): // the only possible reason is that the leader does not read
			blocked = true
		}
	}
	cancel()
	_ = stream.Close() // as the process of a user who has left does
	select {
	case <-ended:
	case <-time.After(30 * time.Second):
		t.Error("the leader still serves the stream")
	}
}

func TestLargeCallsForwardedCompletely(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	elect(leader, follower)
	for name, options := range protocols {
		for _, size := range []int{maxKept - 100, maxKept, maxKept + 1, 3 << 20} {
			res, err := r.nodes(follower, options...).UpdateNode(t.Context(), updateNode(size))
			if err != nil || len(res.GetNode().GetSpec().GetLabels()["a"]) != size {
				t.Errorf("%s, %d bytes: %v", name, size, err)
			}
		}
	}
}

func TestLargeStreamsForwardedInBothDirections(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	elect(leader, follower)
	stream, err := r.sessions(follower).Relay(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	const count = 64 // 16 MiB
	sent := make(chan error, 1)
	go func() {
		for i := range count {
			data := bytes.Repeat([]byte{byte(i)}, 256<<10)
			if err := stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_VolumeData{VolumeData: &warrenv1.VolumeData{Data: data}}}); err != nil {
				sent <- err
				return
			}
		}
		sent <- stream.CloseSend()
	}()
	for i := range count {
		m, err := stream.Receive()
		if err != nil || len(m.GetData()) != 256<<10 || m.GetData()[0] != byte(i) {
			t.Fatalf("message %d: got %d bytes, %v", i, len(m.GetData()), err)
		}
	}
	if _, err := stream.Receive(); !errors.Is(err, io.EOF) {
		t.Errorf("got %v at the end, want io.EOF", err)
	}
	if err := <-sent; err != nil {
		t.Error(err)
	}
}

func TestLargeCallForwardedAfterElection(t *testing.T) {
	r := newTestCluster(t)
	gone, leader, follower := r.manager("m1"), r.manager("m2"), r.manager("m3")
	gone.kill()
	follower.cluster.set(gone.leader())
	follower.retries.beforeNext(func() { elect(leader, follower) })
	res, err := r.nodes(follower).UpdateNode(t.Context(), updateNode(1<<20))
	if err != nil || len(res.GetNode().GetSpec().GetLabels()["a"]) != 1<<20 {
		t.Errorf("got %v", err)
	}
}

func TestForwarderRefusesWrongManagerAtLeaderAddress(t *testing.T) {
	r := newTestCluster(t)
	other, follower := r.manager("m1"), r.manager("m2")
	elect(other)
	follower.forwarder.electionWait = 200 * time.Millisecond
	follower.cluster.set(Leader{ID: "m7", Addr: other.addr, Since: time.Now()})
	if err := refusedUpdate(t.Context(), t, r.nodes(follower)); connect.CodeOf(err) != connect.CodeUnavailable || !strings.Contains(err.Error(), "manager m1 answered instead of manager m7") {
		t.Errorf("got %v", err)
	}
	if len(other.seen) > 0 {
		t.Error("it was told the call")
	}
}

func TestThousandForwardedCallsShareConnections(t *testing.T) {
	before := runtime.NumGoroutine()
	t.Run("calls", func(t *testing.T) {
		r := newTestCluster(t)
		leader, follower := r.manager("m1"), r.manager("m2")
		// All managers run in this one process, perhaps on a busy machine and with the race
		// detector. Therefore the leader needs more time to answer a ping.
		follower.forwarder.pingTimeout = time.Minute
		elect(leader, follower)
		nodes, services := r.nodes(follower), r.services(follower)
		// These calls open the connections to the follower that all later calls share.
		_, err := nodes.ListNodes(t.Context(), &warrenv1.ListNodesRequest{})
		_, err2 := services.ListServices(t.Context(), &warrenv1.ListServicesRequest{})
		if connect.CodeOf(err) != connect.CodeUnimplemented || connect.CodeOf(err2) != connect.CodeUnimplemented {
			t.Fatal(err, err2)
		}
		// With new credentials, the follower must open new connections to the leader.
		follower.holder.Set(r.credentials(warrenv1.Role_ROLE_MANAGER, "m2"))
		before := leader.conns.Load()
		var calls sync.WaitGroup
		failed := make(chan error, 1000)
		for n := range 1000 {
			calls.Go(func() {
				if n%10 == 0 {
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					stream, err := rpctest.Read(services.WatchService(ctx, watchService()))
					if err != nil || !stream.Receive() {
						failed <- fmt.Errorf("stream: %w, %w", err, stream.Err())
					}
					return
				}
				ref := strconv.Itoa(n)
				if res, err := nodes.GetNode(t.Context(), getNode(ref)); err != nil || res.GetEntry().GetNode().GetSpec().GetLabels()["ref"] != ref {
					failed <- fmt.Errorf("call: %w", err)
				}
			})
		}
		calls.Wait()
		if n := len(failed); n > 0 {
			t.Errorf("%d of 1000 calls failed, the first with %v", n, <-failed)
		}
		// The follower may open a few more connections than maxDials, because a new connection
		// carries only 100 calls until the leader has sent its own limit.
		if opened := leader.conns.Load() - before; opened > 20 {
			t.Errorf("the follower opened %d connections", opened)
		}
	})
	settled(t, before)
}

func TestIncompleteForwardedResponseReturnsError(t *testing.T) {
	var f frames
	whole := append(frame(0, []byte("hello")), frame(0, nil)...)
	for n := range whole {
		f = frames{}
		for _, b := range [][]byte{whole[:n/2], whole[n/2 : n]} {
			f.advance(b)
		}
		if want := n == 0 || n == 10; f.complete() != want {
			t.Errorf("after %d bytes: complete is %v", n, f.complete())
		}
	}
	broken := &responseBody{
		ReadCloser: io.NopCloser(io.MultiReader(bytes.NewReader(whole[:7]), failing{})), call: t.Context(),
		response: &http.Response{Header: http.Header{"Content-Type": {"application/connect+proto"}}},
	}
	if _, err := io.ReadAll(broken); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("it ended with %v", err)
	}
}

type failing struct{}

func (failing) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }

func BenchmarkGetNode(b *testing.B) {
	for _, c := range []string{"at the leader", "through a follower"} {
		b.Run(c, func(b *testing.B) {
			r := newTestCluster(b)
			leader, follower := r.manager("m1"), r.manager("m2")
			elect(leader, follower)
			to := map[string]*manager{"at the leader": leader, "through a follower": follower}[c]
			nodes := r.nodes(to)
			for b.Loop() {
				if _, err := nodes.GetNode(b.Context(), getNode("n")); err != nil {
					b.Fatal(err)
				}
				<-leader.seen
			}
		})
	}
}

func TestForwardedStreamEndsIfLeaderSilent(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	network := r.proxy(leader)
	elect(leader)
	follower.cluster.set(Leader{ID: "m1", Addr: network.addr, Since: time.Now()})
	stream, err := rpctest.Read(r.services(follower).WatchService(t.Context(), watchService()))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if !stream.Receive() {
		t.Fatal(stream.Err())
	}
	network.dead.Store(true)
	began := time.Now()
	if stream.Receive() || connect.CodeOf(stream.Err()) != connect.CodeUnavailable || !rpc.IsRemote(stream.Err()) {
		t.Errorf("the stream ended with %v", stream.Err())
	}
	if took := time.Since(began); took > 30*time.Second {
		t.Errorf("it took %v", took)
	}
	// The call must also fail quickly if the network drops the packets of the handshake.
	follower.forwarder.electionWait = 200 * time.Millisecond
	if _, err := r.nodes(follower).UpdateNode(t.Context(), updateNode(1)); connect.CodeOf(err) != connect.CodeUnavailable || !strings.Contains(err.Error(), "cannot be reached") {
		t.Errorf("got %v", err)
	}
}

// TestForwardedStreamOfSilentCallerEndsIfLeaderSilent covers a manager that is cut off from all
// others, so that it learns of no new leader.
func TestForwardedStreamOfSilentCallerEndsIfLeaderSilent(t *testing.T) {
	r := newTestCluster(t)
	leader, follower := r.manager("m1"), r.manager("m2")
	network := r.proxy(leader)
	elect(leader)
	follower.forwarder.pingTimeout = 200 * time.Millisecond
	follower.cluster.set(Leader{ID: "m1", Addr: network.addr, Since: time.Now()})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	session, err := r.sessions(follower).Attend(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer context.AfterFunc(ctx, func() { _ = session.CloseSend() })() // so that Receive returns
	if err := session.Send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Heartbeat{Heartbeat: &warrenv1.Heartbeat{}}}); err != nil {
		t.Fatal(err)
	}
	if _, err := session.Receive(); err != nil {
		t.Fatal(err)
	}
	network.dead.Store(true)
	follower.cluster.set(Leader{Since: time.Now()})
	if m, err := session.Receive(); connect.CodeOf(err) != connect.CodeUnavailable || !rpc.IsRemote(err) {
		t.Errorf("received %v, %v", m, err)
	}
}

func TestRPCsForLocalCallersNeverForwarded(t *testing.T) {
	for method := range access.Methods() {
		if declared := access.Declared(method); declared.GetLocal() && !declared.GetHere() {
			t.Errorf("%s declares local and not here", method.FullName())
		}
	}
}
