package api_test

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/reflect/protoreflect"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// servedElsewhere lists the services of the API that managers do not serve.
var servedElsewhere = []protoreflect.FullName{
	warrenv1connect.AgentServiceName, warrenv1connect.IngressServiceName, // served by agents
}

// visitor is a caller who calls every RPC.
type visitor struct {
	name string
	http *http.Client
	url  string
	// role is the role that the manager should recognize: anonymous for an invalid certificate.
	role warrenv1.Role
	// local is set for callers on the manager's own machine.
	local bool
	// banned is set for removed members and users. They may not even make the calls that are open
	// to everyone.
	banned bool
}

// visitors returns one caller of each kind.
func visitors(t *testing.T, r *TLSServer) []visitor {
	const (
		anonymous = warrenv1.Role_ROLE_ANONYMOUS
		agent     = warrenv1.Role_ROLE_AGENT
		manager   = warrenv1.Role_ROLE_MANAGER
		viewer    = warrenv1.Role_ROLE_VIEWER
		operator  = warrenv1.Role_ROLE_OPERATOR
		admin     = warrenv1.Role_ROLE_ADMIN
	)
	now := time.Now()
	removedAgent, removedManager := r.Member(agent, "gone", now), r.Member(manager, "gone2", now)
	r.Write(func(t *state.Transaction, s state.Snapshot) { authority.Remove(t, s, "gone", now) })
	r.Write(func(t *state.Transaction, s state.Snapshot) { authority.Remove(t, s, "gone2", now) })
	removedUser, demoted, replaced := r.User(admin, "rita"), r.User(admin, "dora"), r.User(admin, "kim")
	r.Write(func(t *state.Transaction, s state.Snapshot) {
		t.Delete(s.User("rita"))
		state.Update(t, s.User("dora"), func(u *warrenv1.User) { u.Role = viewer })
		state.Update(t, s.User("kim"), func(u *warrenv1.User) { u.KeyDigest = make([]byte, 32) })
	})
	url := r.URL()
	all := []visitor{
		{name: "nobody", http: r.OverTLS(nil), url: url, role: anonymous},
		{name: "admin of another cluster", http: r.OverTLS(foreign(t)), url: url, role: anonymous},
		{name: "manager whose certificate has expired", http: r.OverTLS(r.Member(manager, "late", now.Add(-60*24*time.Hour))), url: url, role: anonymous},
		{name: "agent whose certificate is not valid yet", http: r.OverTLS(r.Member(agent, "early", now.Add(24*time.Hour))), url: url, role: anonymous},
		{name: "agent", http: r.OverTLS(r.Member(agent, "n1", now)), url: url, role: agent},
		{name: "manager", http: r.OverTLS(r.Member(manager, "m2", now)), url: url, role: manager},
		{name: "viewer", http: r.OverTLS(r.User(viewer, "vera")), url: url, role: viewer},
		{name: "operator", http: r.OverTLS(r.User(operator, "olga")), url: url, role: operator},
		{name: "admin", http: r.OverTLS(r.User(admin, "anna")), url: url, role: admin},
		{name: "removed agent", http: r.OverTLS(removedAgent), url: url, banned: true},
		{name: "removed manager", http: r.OverTLS(removedManager), url: url, banned: true},
		{name: "removed user", http: r.OverTLS(removedUser), url: url, banned: true},
		{name: "user whose role has changed", http: r.OverTLS(demoted), url: url, banned: true},
		{name: "user whose key was replaced", http: r.OverTLS(replaced), url: url, banned: true},
		{name: "unknown user", http: r.OverTLS(r.Member(admin, "nemo", now)), url: url, banned: true},
		{name: "root on the machine", http: r.Locally(nil), url: "http://manager", role: admin, local: true},
	}
	if os.Geteuid() == 0 { // only root can act as another account
		if err := os.Chmod(r.Socket, 0o666); err != nil {
			t.Fatal(err)
		}
		if err := openUp(r.Socket); err != nil {
			t.Fatal(err)
		}
		all = append(all, visitor{name: "another account of the machine", http: r.Locally(dialAsNobody), url: "http://manager", role: anonymous})
	}
	return all
}

func TestEveryRPCAllowsOnlyItsRoles(t *testing.T) {
	r := ServeTLS(t, statetest.Node("n1"))
	for _, v := range visitors(t, r) {
		t.Run(v.name, func(t *testing.T) {
			for method := range access.Methods() {
				code, found := visit(t, v, method)
				if served := !slices.Contains(servedElsewhere, method.Parent().FullName()); served != found {
					t.Errorf("%s: served is %v: is the list of services that are served elsewhere correct?", method.FullName(), found)
				}
				if !found {
					continue
				}
				refused := code == connect.CodePermissionDenied || code == connect.CodeUnauthenticated
				if may := v.mayCall(access.Declared(method)); may == refused {
					t.Errorf("%s: allowed is %v, but the answer was %q", method.FullName(), may, code)
				}
			}
		})
	}
}

// mayCall reports whether the declaration of an RPC allows a visitor to call it.
func (v visitor) mayCall(declared *warrenv1.Access) bool {
	if v.banned || declared.GetLocal() && !v.local {
		return false
	}
	return slices.Contains(declared.GetRoles(), v.role) || slices.Contains(declared.GetRoles(), warrenv1.Role_ROLE_ANONYMOUS)
}

func TestAPIReturnsNotFoundForUnknownPath(t *testing.T) {
	r := ServeTLS(t)
	for path, status := range map[string]int{
		"/warren.v1.NodeService/Nope": http.StatusNotImplemented, // gRPC's answer to an unknown method
		"/warren.v1.Nope/Nope":        http.StatusNotFound, "/debug/pprof/": http.StatusNotFound, "/": http.StatusNotFound,
	} {
		client, url := r.Locally(nil), "http://manager"
		if path == "/debug/pprof/" { // served on the unix socket only
			client, url = r.OverTLS(nil), r.URL()
		}
		res, err := client.Post(url+path, "application/proto", nil)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		if res.StatusCode != status {
			t.Errorf("%s: %s", path, res.Status)
		}
	}
}

func TestOnlyManagersMayForwardCalls(t *testing.T) {
	r := ServeTLS(t)
	header := func(role string) http.Header {
		return http.Header{"Warren-Caller": {encoded(map[string]any{"Role": role, "Name": "root", "Local": true})}}
	}
	node := warrenv1connect.NodeServiceListNodesProcedure
	call := func(c *pki.Credentials, h http.Header) int {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, r.URL()+node, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header = h
		req.Header.Set("Content-Type", "application/proto")
		res, err := r.OverTLS(c).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		return res.StatusCode
	}
	if got := call(nil, header("admin")); got != http.StatusUnauthorized {
		t.Errorf("an anonymous caller who claims to be root: %d", got)
	}
	if got := call(r.Member(warrenv1.Role_ROLE_AGENT, "n1", time.Now()), header("admin")); got != http.StatusForbidden {
		t.Errorf("an agent that claims to be root: %d", got)
	}
	manager := r.Member(warrenv1.Role_ROLE_MANAGER, "m2", time.Now())
	if got := call(manager, header("admin")); got != http.StatusOK {
		t.Errorf("a manager that forwards a call of root: %d", got)
	}
	if got := call(manager, header("nonsense")); got != http.StatusUnauthorized {
		t.Errorf("a manager that forwards a malformed caller: %d", got)
	}
}

// Ids of nodes, in the form that agents use.
const (
	ownNode   = "aaaaaaaaaaaaaaaa"
	otherNode = "bbbbbbbbbbbbbbbb"
)

func TestAgentCannotActForAnotherNode(t *testing.T) {
	r := ServeTLS(t, statetest.Node(ownNode), statetest.Node(otherNode))
	agentOf := func(node string) warrenv1connect.SessionServiceClient {
		return warrenv1connect.NewSessionServiceClient(rpc.NewClient(r.OverTLS(r.Member(warrenv1.Role_ROLE_AGENT, node, time.Now())), r.URL()))
	}
	own, thief := agentOf(ownNode), agentOf(otherNode)
	attend := func(c warrenv1connect.SessionServiceClient, node string) warrenv1connect.SessionServiceAttendClientStream {
		stream, err := c.Attend(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		hello := &warrenv1.Hello{NodeId: node, Facts: &warrenv1.NodeFacts{Hostname: node, Os: "linux", Arch: "amd64"}}
		if err := stream.Send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Hello{Hello: hello}}); err != nil && !errors.Is(err, io.EOF) {
			t.Fatal(err)
		}
		return stream
	}
	_, err := attend(thief, ownNode).Receive()
	Refused(t, err, connect.CodePermissionDenied, "cannot be used for node "+ownNode)

	session := attend(own, ownNode)
	opened := make(chan error)
	go func() {
		ask := &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Logs{Logs: &warrenv1.LogsPurpose{TaskId: "t1"}}}
		stream, err := r.Exchange.Open(t.Context(), ownNode, ask)
		if err == nil {
			stream.Close()
		}
		opened <- err
	}()
	var id string
	for id == "" {
		m, err := session.Receive()
		if err != nil {
			t.Fatal(err)
		}
		id = m.GetOpenStream().GetStreamId()
	}
	relay := func(c warrenv1connect.SessionServiceClient) warrenv1connect.SessionServiceRelayClientStream {
		stream, err := c.Relay(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.Send(&warrenv1.RelayRequest{StreamId: id}); err != nil {
			t.Fatal(err)
		}
		return stream
	}
	_, err = relay(thief).Receive()
	Refused(t, err, connect.CodeNotFound, "no stream of this id")
	relay(own)
	if err := <-opened; err != nil {
		t.Errorf("a session for its own node: %v", err)
	}
}

func TestStreamEndsWhenUserIsRemoved(t *testing.T) {
	r := ServeTLS(t, statetest.Replicated("web", 1))
	vera := r.User(warrenv1.Role_ROLE_VIEWER, "vera")
	stream, err := rpctest.Read(warrenv1connect.NewServiceServiceClient(rpc.NewClient(r.OverTLS(vera), r.URL())).WatchService(t.Context(), &warrenv1.WatchServiceRequest{Ref: "web"}))
	if err != nil || !stream.Receive() {
		t.Fatal(err, stream.Err())
	}
	defer stream.Close()
	r.Write(func(t *state.Transaction, s state.Snapshot) { t.Delete(s.User("vera")) })
	r.Write(func(t *state.Transaction, s state.Snapshot) {
		state.Update(t, s.ServiceByName("web"), func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{"secret": "plan"} })
	})
	if stream.Receive() {
		t.Fatalf("told %v", stream.Msg())
	}
	Refused(t, stream.Err(), connect.CodeUnauthenticated, "warrenctl user create")
}

// foreign returns the credentials of an administrator of another cluster with the same name.
func foreign(t *testing.T) *pki.Credentials {
	t.Helper()
	ca, err := pki.NewCA(statetest.ClusterID, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	key := NewKey(t)
	who := pki.Identity{Cluster: statetest.ClusterID, Role: warrenv1.Role_ROLE_ADMIN, Name: "anna"}
	certificate, err := ca.Issue(&key.PublicKey, who, time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c, err := pki.New(key, certificate, [][]byte{ca.Certificate.Raw}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// visit calls an RPC with an empty message. It returns the code of the result, and whether the
// manager serves the RPC. A call that passes the access checks may fail later, because the message
// is empty. Streams end after a short timeout.
func visit(t *testing.T, v visitor, method protoreflect.MethodDescriptor) (code connect.Code, found bool) {
	t.Helper()
	streams := method.IsStreamingClient() || method.IsStreamingServer()
	kind, body := "application/proto", []byte{}
	if streams {
		// In a stream, each message has a header of 5 bytes. This is the header of an empty
		// message.
		kind, body = "application/connect+proto", make([]byte, 5)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, v.url+access.Procedure(method), bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", kind)
	req.Header.Set("Connect-Protocol-Version", "1")
	if method.IsStreamingServer() {
		req.Header.Set("Connect-Timeout-Ms", "50") // a refusal arrives before this timeout
	}
	res, err := v.http.Do(req)
	if err != nil {
		t.Fatalf("%s: %v", method.FullName(), err)
	}
	defer res.Body.Close()
	if res.StatusCode == http.StatusNotFound && !strings.HasPrefix(res.Header.Get("Content-Type"), "application/json") {
		return 0, false
	}
	said, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatalf("%s: %v", method.FullName(), err)
	}
	if streams {
		said = lastMessage(said)
	} else if res.StatusCode == http.StatusOK {
		return 0, true
	}
	var wire struct {
		Code  string
		Error struct{ Code string }
	}
	if err := json.Unmarshal(said, &wire); err != nil {
		t.Fatalf("%s: %q: %v", method.FullName(), said, err)
	}
	if name := wire.Code + wire.Error.Code; name != "" {
		if err := code.UnmarshalText([]byte(name)); err != nil {
			t.Fatal(err)
		}
	}
	return code, true
}

// lastMessage returns the content of the message that ends a stream. Connect marks this message
// with the flag 2.
func lastMessage(stream []byte) []byte {
	for len(stream) >= 5 {
		size := binary.BigEndian.Uint32(stream[1:5])
		if stream[0]&2 != 0 {
			return stream[5 : 5+size]
		}
		stream = stream[5+size:]
	}
	return stream
}

// nobody is the id of the Linux account nobody, which has no rights.
const nobody = 65534

// dialAsNobody connects to a unix socket as another account. The kernel records the account of the
// thread that connects, so the function changes the account of only one thread.
func dialAsNobody(path string) (net.Conn, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	const unchanged = ^uintptr(0)
	set := func(call, to uintptr) error {
		if _, _, errno := unix.RawSyscall(call, unchanged, to, unchanged); errno != 0 {
			return errno
		}
		return nil
	}
	err := errors.Join(set(unix.SYS_SETRESGID, nobody), set(unix.SYS_SETRESUID, nobody))
	var fd int
	if err == nil {
		if fd, err = unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0); err == nil {
			err = unix.Connect(fd, &unix.SockaddrUnix{Name: path})
		}
	}
	if back := errors.Join(set(unix.SYS_SETRESUID, 0), set(unix.SYS_SETRESGID, 0)); back != nil {
		panic(back)
	}
	if err != nil {
		return nil, fmt.Errorf("connect as nobody: %w", err)
	}
	f := os.NewFile(uintptr(fd), path)
	defer f.Close()
	return net.FileConn(f)
}

func encoded(v any) string {
	text, _ := json.Marshal(v)
	return base64.StdEncoding.EncodeToString(text)
}

// openUp lets every account of the machine enter the folders that contain the file at path. A test
// needs this to connect to the API's unix socket as another account.
func openUp(path string) error {
	for dir := filepath.Dir(path); dir != os.TempDir() && dir != "/"; dir = filepath.Dir(dir) {
		if err := os.Chmod(dir, 0o755); err != nil {
			return err
		}
	}
	return nil
}
