package ingresslink

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/overlay/catalog"
	"github.com/cuemby/warren/internal/agent/tasks/secrets"
	"github.com/cuemby/warren/internal/daemon"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// node is a machine with an agent that has a hub.
type node struct {
	*Hub
	services *catalog.Catalog
	written  []*warrenv1.PutSharedFileRequest
	refusal  error // answers Write
	updated  int   // counts the calls of Changed
}

// newNode returns a node whose data is in `dir`. The hub does not run yet.
func newNode(t *testing.T, dir string) *node {
	t.Helper()
	logger := slog.New(slog.DiscardHandler)
	kept, err := secrets.OpenFiles(secrets.FilesOptions{Dir: filepath.Join(dir, "kept"), OnDisk: true, SealedDir: filepath.Join(dir, "sealed"), Logger: logger})
	if err != nil {
		t.Fatal(err)
	}
	output, err := logs.Open(filepath.Join(dir, "logs"))
	if err != nil {
		t.Fatal(err)
	}
	n := &node{services: catalog.New()}
	n.Hub = New(Options{
		Kept: kept, Logs: output, Logger: logger, Changed: func() { n.updated++ },
		Write: func(_ context.Context, file *warrenv1.PutSharedFileRequest) error {
			n.written = append(n.written, file)
			return n.refusal
		},
	})
	return n
}

// run starts the hub and returns a client of its socket.
func (n *node) run(t *testing.T) warrenv1connect.IngressServiceClient {
	t.Helper()
	path := filepath.Join(t.TempDir(), "i.sock")
	l, err := daemon.ListenUnixFor(t.Context(), daemon.SocketOptions{Path: path, Group: Group})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	served, ran := make(chan error, 1), make(chan struct{})
	go func() { served <- n.Serve(ctx, l) }()
	go func() { n.Run(ctx, n.services); close(ran) }()
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}}
	t.Cleanup(func() {
		cancel()
		if err := <-served; err != nil {
			t.Error(err)
		}
		<-ran
		transport.CloseIdleConnections()
	})
	return warrenv1connect.NewIngressServiceClient(rpc.NewClient(&http.Client{Transport: transport}, "http://agent"))
}

// caller is the session of a warren-ingress process.
type caller struct {
	*testing.T
	stream warrenv1connect.IngressServiceAttendIngressClientStream
}

func attend(t *testing.T, client warrenv1connect.IngressServiceClient) *caller {
	t.Helper()
	stream, err := client.AttendIngress(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	c := &caller{t, stream}
	c.send(&warrenv1.AttendIngressRequest{Message: &warrenv1.AttendIngressRequest_Hello{Hello: &warrenv1.IngressHello{Version: "1.2.3"}}})
	return c
}

func (c *caller) send(m *warrenv1.AttendIngressRequest) {
	c.Helper()
	if err := c.stream.Send(m); err != nil {
		c.Fatal(err)
	}
}

func (c *caller) update() *warrenv1.IngressUpdate {
	c.Helper()
	m, err := c.stream.Receive()
	if err != nil {
		c.Fatal(err)
	}
	if m.GetUpdate() == nil {
		c.Fatalf("got %v, want an update", m)
	}
	return m.GetUpdate()
}

func (c *caller) confirm(u *warrenv1.IngressUpdate) {
	c.Helper()
	c.send(&warrenv1.AttendIngressRequest{Message: &warrenv1.AttendIngressRequest_Applied{Applied: &warrenv1.AppliedUpdate{Version: u.GetVersion()}}})
}

func routed(id string) *warrenv1.ServiceFront {
	return &warrenv1.ServiceFront{ServiceId: id, ServiceName: id, Routes: []*warrenv1.Route{{Host: id + ".example.com"}}}
}

// names returns the ids of the services and the names of the files in an update, with a minus
// before those that are removed.
func names(u *warrenv1.IngressUpdate) string {
	var all []string
	for _, f := range u.GetFiles() {
		all = append(all, f.GetName()+"="+string(f.GetContent()))
	}
	for _, s := range u.GetServices() {
		all = append(all, s.GetServiceId())
	}
	for _, name := range slices.Concat(u.GetRemovedFiles(), u.GetRemovedServices()) {
		all = append(all, "-"+name)
	}
	return strings.Join(all, " ")
}

func file(name, content string) *warrenv1.SharedFile {
	return &warrenv1.SharedFile{Name: name, Content: []byte(content)}
}

func TestIngressReceivesFullUpdateFirst(t *testing.T) {
	n := newNode(t, t.TempDir())
	n.services.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{routed("shop"), {ServiceId: "db"}}})
	n.Receive(&warrenv1.SharedFiles{Full: true, More: true, Files: []*warrenv1.SharedFile{file("a", "1")}})
	n.Receive(&warrenv1.SharedFiles{Files: []*warrenv1.SharedFile{file("b/c", "2")}, Settings: &warrenv1.IngressSettings{ClusterId: "k"}})
	n.services.SetComplete()
	c := attend(t, n.run(t))
	first := c.update()
	if got := names(first); !first.GetFull() || first.GetMore() || got != "a=1 b/c=2 shop" || first.GetSettings().GetClusterId() != "k" {
		t.Errorf("got %v", first)
	}
	n.services.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{routed("blog")}, RemovedServices: []string{"shop"}})
	second := c.update()
	if got := names(second); second.GetFull() || second.GetVersion() <= first.GetVersion() || got != "blog -shop" || second.GetSettings() != nil {
		t.Errorf("got %v", second)
	}
	n.Receive(&warrenv1.SharedFiles{Full: true, Files: []*warrenv1.SharedFile{file("a", "1"), file("d", "")}})
	if got := names(c.update()); got != "d= -b/c" {
		t.Errorf("after a new full set of files: got %s", got)
	}
	if err := n.Forget(); err != nil {
		t.Error(err)
	}
	if last := c.update(); names(last) != "-a -d" || last.GetSettings() == nil || last.GetSettings().GetClusterId() != "" {
		t.Errorf("after the node has left: got %v", last)
	}
}

func TestIngressFilesSurviveRestartOfAgent(t *testing.T) {
	dir := t.TempDir()
	before := newNode(t, dir)
	before.Receive(&warrenv1.SharedFiles{Full: true, Files: []*warrenv1.SharedFile{file("a", "1"), file("b", "2")}, Settings: &warrenv1.IngressSettings{ManagesCertificates: true}})
	before.Receive(&warrenv1.SharedFiles{Removed: []string{"b"}})
	before.connect("1.0", false)
	after := newNode(t, dir)
	if after.Version() != "1.0" || !after.settings().GetManagesCertificates() || !slices.Equal(after.files(), []string{"a"}) {
		t.Errorf("got version %q, settings %v, files %v", after.Version(), after.settings(), after.files())
	}
}

// After a reboot, the files from the disk can be older than those of the other nodes.
func TestIngressManagesNoCertificatesAfterRebootWithoutManager(t *testing.T) {
	n := newNode(t, t.TempDir())
	settings := &warrenv1.IngressSettings{ClusterId: "k", ManagesCertificates: true}
	value, err := proto.Marshal(settings)
	if err != nil {
		t.Fatal(err)
	}
	n.Kept.Put(settingsValue, value) // as Files.Run does with values from the disk
	n.loaded([]string{settingsValue})
	if got := n.settings(); got.GetClusterId() != "k" || got.GetManagesCertificates() {
		t.Errorf("after the reboot: got %v", got)
	}
	p := n.connect("1.0", false)
	p.due = newDue(false)
	if n.Receive(&warrenv1.SharedFiles{Full: true, Settings: settings}); !p.due.settings || !n.settings().GetManagesCertificates() {
		t.Errorf("after a manager has sent all files: got %v, sent: %t", n.settings(), p.due.settings)
	}
}

func TestLargeIngressUpdateIsSplit(t *testing.T) {
	n := newNode(t, t.TempDir())
	n.services.SetComplete()
	n.services.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{routed("shop")}})
	for i := range 5 {
		n.Receive(&warrenv1.SharedFiles{Files: []*warrenv1.SharedFile{file(strconv.Itoa(i), strings.Repeat("x", maxUpdateBytes/2))}})
	}
	c := attend(t, n.run(t))
	files, services := 0, 0
	for i := 0; ; i++ {
		u := c.update()
		if u.GetFull() != (i == 0) || proto.Size(u) > maxUpdateBytes+1024 {
			t.Errorf("update %d: full %t, %d bytes", i, u.GetFull(), proto.Size(u))
		}
		if (u.GetSettings() == nil) != u.GetMore() {
			t.Errorf("update %d: more %t, settings %v, want them in the last one", i, u.GetMore(), u.GetSettings())
		}
		files, services = files+len(u.GetFiles()), services+len(u.GetServices())
		if !u.GetMore() {
			break
		}
	}
	if files != 5 || services != 1 {
		t.Errorf("got %d files and %d services", files, services)
	}
}

func TestFollowWaitsUntilIngressConfirmsUpdate(t *testing.T) {
	n := newNode(t, t.TempDir())
	n.services.SetComplete()
	n.Follow(t.Context()) // without a process, it does not wait
	c := attend(t, n.run(t))
	c.confirm(c.update())
	n.services.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{routed("shop")}})
	followed := make(chan struct{})
	go func() {
		defer close(followed)
		n.Follow(t.Context())
	}()
	u := c.update()
	select {
	case <-followed:
		t.Error("Follow has returned before the confirmation")
	default:
	}
	c.confirm(u)
	<-followed
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.processes[0].late {
		t.Error("Follow has not noticed the confirmation")
	}
}

func TestFollowWaitsOnlyOnceForUnresponsiveIngress(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, dir)
		n.source = n.services
		n.services.SetComplete()
		n.pull()
		p := n.connect("1.0", false)
		follow := func(want time.Duration) {
			t.Helper()
			began := time.Now()
			if n.Follow(t.Context()); time.Since(began) != want {
				t.Errorf("Follow has waited %s, want %s", time.Since(began), want)
			}
		}
		n.next(p)
		follow(followTimeout)
		follow(0)
		p.confirm(p.sent)
		n.services.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{routed("shop")}})
		follow(followTimeout)
		n.disconnect(p)
		n.stop()
	})
}

func TestIngressVersionSurvivesShortRestart(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, dir)
		check := func(version string, updated int) {
			t.Helper()
			if n.Version() != version || n.updated != updated {
				t.Errorf("got version %q after %d changes, want %q after %d", n.Version(), n.updated, version, updated)
			}
		}
		n.Receive(&warrenv1.SharedFiles{Files: []*warrenv1.SharedFile{file("a", "1")}, Settings: &warrenv1.IngressSettings{ManagesCertificates: true}})
		old := n.connect("1.0", false)
		check("1.0", 1)
		upgraded := n.connect("1.1", false)
		n.disconnect(old)
		check("1.1", 2)
		n.disconnect(upgraded)
		time.Sleep(awayTime - time.Second)
		restarted := n.connect("1.1", false)
		time.Sleep(awayTime)
		check("1.1", 2)
		n.disconnect(restarted)
		time.Sleep(awayTime)
		synctest.Wait()
		check("", 3)
		if len(n.files()) != 1 {
			t.Error("the files are gone too early")
		}
		time.Sleep(keepTime)
		synctest.Wait()
		if files := n.files(); len(files) != 0 {
			t.Errorf("a node without warren-ingress keeps the files %v", files)
		}
		if n.settings().GetManagesCertificates() {
			t.Error("a node without warren-ingress manages the certificates")
		}
	})
}

func TestOldIngressProcessConnectsAfterNewOne(t *testing.T) {
	n := newNode(t, t.TempDir())
	current := n.connect("1.1", false)
	n.connect("1.0", true)
	if n.processes[1] != current || n.Version() != "1.1" {
		t.Errorf("version %s counts as the newest process", n.Version())
	}
}

func TestWriteSharedFile(t *testing.T) {
	n := newNode(t, t.TempDir())
	client := n.run(t)
	for _, c := range []struct {
		name    string
		content int
		refusal error
		code    connect.Code
		text    string
	}{
		{name: "certificates/a", content: maxContentBytes},
		{name: "", code: connect.CodeInvalidArgument, text: "name:"},
		{name: strings.Repeat("n", maxNameRunes+1), code: connect.CodeInvalidArgument, text: "name:"},
		{name: "secret/users", code: connect.CodeInvalidArgument, text: "secret of a route"},
		{name: "a", content: maxContentBytes + 1, code: connect.CodeInvalidArgument, text: "content:"},
		{name: "a", refusal: connect.NewError(connect.CodeFailedPrecondition, "another node"), code: connect.CodeFailedPrecondition, text: "another node"},
	} {
		n.written, n.refusal = nil, c.refusal
		_, err := client.WriteSharedFile(t.Context(), &warrenv1.WriteSharedFileRequest{Name: c.name, Content: make([]byte, c.content), Delete: true})
		if c.code == 0 {
			if err != nil || len(n.written) != 1 || n.written[0].GetName() != c.name || !n.written[0].GetDelete() || len(n.written[0].GetContent()) != c.content {
				t.Errorf("%s: error %v, wrote %d files", c.name, err, len(n.written))
			}
		} else if connect.CodeOf(err) != c.code || !strings.Contains(err.Error(), c.text) || c.refusal == nil && len(n.written) > 0 {
			t.Errorf("%.20s: got %v, want %s %q", c.name, err, c.code, c.text)
		}
	}
}

func TestIngressMustStartWithHello(t *testing.T) {
	client := newNode(t, t.TempDir()).run(t)
	for _, first := range []*warrenv1.AttendIngressRequest{
		{},
		{Message: &warrenv1.AttendIngressRequest_Applied{}},
		{Message: &warrenv1.AttendIngressRequest_Hello{Hello: &warrenv1.IngressHello{Version: strings.Repeat("1", maxVersionRunes+1)}}},
	} {
		stream, err := client.AttendIngress(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		_ = stream.Send(first)
		if _, err := stream.Receive(); connect.CodeOf(err) != connect.CodeInvalidArgument {
			t.Errorf("%v: got %v", first, err)
		}
	}
}

func TestRenewCertificate(t *testing.T) {
	n := newNode(t, t.TempDir())
	n.services.SetComplete()
	client := n.run(t)
	if _, err := n.Renew(t.Context(), "a.test", false); !errors.Is(err, errNotRunning) {
		t.Errorf("without warren-ingress: got %v", err)
	}
	c := attend(t, client)
	c.update()
	for _, failure := range []string{"", "rate limit"} {
		answered := make(chan error, 1)
		go func() {
			state, err := n.Renew(t.Context(), "a.test", true)
			if err == nil && state.GetHost() != "a.test" {
				err = fmt.Errorf("got %v", state)
			}
			answered <- err
		}()
		m, err := c.stream.Receive()
		if err != nil || m.GetRenew().GetHost() != "a.test" || !m.GetRenew().GetRevoke() {
			t.Fatalf("got %v, %v", m, err)
		}
		c.send(&warrenv1.AttendIngressRequest{Message: &warrenv1.AttendIngressRequest_Renewed{Renewed: &warrenv1.RenewedCertificate{
			Id: m.GetRenew().GetId(), Certificate: &warrenv1.CertificateState{Host: "a.test"}, Error: failure,
		}}})
		if err := <-answered; failure == "" && err != nil || failure != "" && (err == nil || err.Error() != failure) {
			t.Errorf("got error %v, want %q", err, failure)
		}
	}
}

// After a restart of the agent, warren-ingress can connect before the agent knows the services.
func TestCertificateStatesBeforeServicesAreKnown(t *testing.T) {
	n := newNode(t, t.TempDir())
	p := n.connect("1.0", false)
	n.certificates["a.example.com"] = &warrenv1.CertificateState{Host: "a.example.com"}
	if states, err := n.Certificates(); err != nil || len(states) != 1 {
		t.Errorf("got %v, %v", states, err)
	}
	n.disconnect(p)
	n.stop()
}

// Another node may have managed the certificates until a moment ago, and then its states are old.
func TestOverdueCertificatesOnlyFromManagingNode(t *testing.T) {
	n := newNode(t, t.TempDir())
	n.certificates["b.example.com"] = &warrenv1.CertificateState{Host: "b.example.com", Overdue: true, RetryAt: timestamppb.Now()}
	n.certificates["a.example.com"] = &warrenv1.CertificateState{Host: "a.example.com"}
	if overdue := n.OverdueCertificates(); len(overdue) != 0 {
		t.Errorf("another node manages the certificates: got %v", overdue)
	}
	n.Receive(&warrenv1.SharedFiles{Full: true, Settings: &warrenv1.IngressSettings{ManagesCertificates: true}})
	if overdue := n.OverdueCertificates(); len(overdue) != 1 || overdue[0].GetHost() != "b.example.com" || overdue[0].GetRetryAt() != nil {
		t.Errorf("got %v", overdue)
	}
	if n.updated == 0 {
		t.Error("the managers do not get the certificates")
	}
	n.stop()
}

func TestCertificateStatesOfRoutes(t *testing.T) {
	n := newNode(t, t.TempDir())
	n.services.SetComplete()
	n.services.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{routed("b"), routed("a")}})
	n.Receive(&warrenv1.SharedFiles{Full: true, Settings: &warrenv1.IngressSettings{Dashboard: &warrenv1.WebService{Routes: []*warrenv1.Route{{Host: "ops.example.com"}}}}})
	client := n.run(t)
	if _, err := n.Certificates(); !errors.Is(err, errNotRunning) {
		t.Errorf("without warren-ingress: got %v", err)
	}
	c := attend(t, client)
	first := c.update()
	for _, states := range [][]*warrenv1.CertificateState{
		{{Host: "b.example.com"}, {Host: "a.example.com"}, {Host: "old.example.com"}, {Host: "ops.example.com"}},
		{{Host: "b.example.com", Issuer: "Test CA"}}, // only what has changed
	} {
		c.send(&warrenv1.AttendIngressRequest{Message: &warrenv1.AttendIngressRequest_Certificates{Certificates: &warrenv1.CertificateStates{Certificates: states}}})
	}
	c.confirm(first)
	n.Follow(t.Context()) // the earlier messages have arrived, too
	states, err := n.Certificates()
	if err != nil || len(states) != 3 || states[0].GetHost() != "a.example.com" || states[1].GetIssuer() != "Test CA" || states[2].GetHost() != "ops.example.com" {
		t.Errorf("got %v, %v", states, err)
	}
}

func TestAccessLogOfService(t *testing.T) {
	n := newNode(t, t.TempDir())
	n.services.SetComplete()
	n.services.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{routed("shop")}})
	c := attend(t, n.run(t))
	c.confirm(c.update())
	line := func(service, text string) *warrenv1.AccessLine {
		return &warrenv1.AccessLine{ServiceId: service, Line: []byte(text)}
	}
	c.send(&warrenv1.AttendIngressRequest{Message: &warrenv1.AttendIngressRequest_Access{Access: &warrenv1.AccessLines{Lines: []*warrenv1.AccessLine{
		line("shop", `{"n":1}`), line("unknown", "{}"), line("../../x", "{}"), line("shop", "{\"n\":2}\nforged"),
	}}}})
	var got []string
	reading, stop := context.WithCancel(t.Context())
	err := n.ReadAccess(reading, "shop", &warrenv1.LogSelection{Follow: true}, func(lines []*warrenv1.LogLine, _ bool) error {
		for _, l := range lines {
			got = append(got, l.GetTaskId()+string(l.GetLine()))
		}
		if len(got) == 3 {
			stop()
		}
		return nil
	})
	if !errors.Is(err, context.Canceled) || !slices.Equal(got, []string{`{"n":1}`, `{"n":2}`, "forged"}) {
		t.Errorf("got %q, %v", got, err)
	}
	if tasks, err := n.Logs.List(); err != nil || len(tasks) > 0 {
		t.Errorf("access logs count as output of the tasks %v, %v", tasks, err)
	}
	if services, err := n.Logs.ListAccess(); err != nil || !slices.Equal(services, []string{"shop"}) {
		t.Errorf("got logs of %v, %v", services, err)
	}
	n.services.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{{ServiceId: "shop"}}})
	c.update()
	if services, _ := n.Logs.ListAccess(); len(services) != 1 {
		t.Error("the log is gone although the service exists")
	}
	n.services.Apply(&warrenv1.Endpoints{RemovedServices: []string{"shop"}})
	n.Follow(t.Context()) // applies the change
	if services, _ := n.Logs.ListAccess(); len(services) != 0 {
		t.Errorf("logs of deleted services: %v", services)
	}
}
