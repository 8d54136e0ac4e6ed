package audit_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/cuemby/warren/internal/manager/api/audit"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// services is a mock of the API's services. Each call returns a fixed response, or the error in the
// field err.
type services struct {
	warrenv1connect.UnimplementedServiceServiceHandler
	warrenv1connect.UnimplementedManagerServiceHandler
	warrenv1connect.UnimplementedMembershipServiceHandler
	warrenv1connect.UnimplementedStackServiceHandler
	err error
}

func (s services) CreateService(_ context.Context, req *warrenv1.CreateServiceRequest) (*warrenv1.CreateServiceResponse, error) {
	made := &warrenv1.Service{Meta: &warrenv1.Meta{Id: "abc", Version: 7}, Spec: req.GetSpec()}
	return &warrenv1.CreateServiceResponse{Service: made}, s.err
}

func (s services) ListServices(context.Context, *warrenv1.ListServicesRequest) (*warrenv1.ListServicesResponse, error) {
	return &warrenv1.ListServicesResponse{}, nil
}

func (s services) RestoreManager(_ context.Context, stream warrenv1connect.ManagerServiceRestoreManagerServerStream) (*warrenv1.RestoreManagerResponse, error) {
	var failed error
	for _, err := range rpc.Messages(stream) {
		if failed = err; failed != nil {
			break
		}
	}
	return &warrenv1.RestoreManagerResponse{ClusterId: "c1"}, errors.Join(s.err, failed)
}

func (s services) Join(context.Context, *warrenv1.JoinRequest) (*warrenv1.JoinResponse, error) {
	return &warrenv1.JoinResponse{Name: "node1", ClusterKey: []byte("secret")}, s.err
}

// lines is a file of JSON lines in memory.
type lines struct {
	mu sync.Mutex
	bytes.Buffer
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Buffer.Write(p)
}

// contents returns all lines of the file, without the fields that differ between test runs.
func (l *lines) contents(t *testing.T) []string {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []string
	for line := range strings.Lines(l.String()) {
		var m map[string]any
		if err := json.Unmarshal([]byte(line), &m); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		for _, key := range []string{"time", "duration", "level", "msg"} {
			if m[key] == nil {
				t.Errorf("%s has no %s", line, key)
			}
			delete(m, key)
		}
		text, _ := json.Marshal(m)
		all = append(all, string(text))
	}
	return all
}

// audited is an API that has a real audit log. All other parts are mocks.
type audited struct {
	file     lines
	services warrenv1connect.ServiceServiceClient
	manager  warrenv1connect.ManagerServiceClient
	members  warrenv1connect.MembershipServiceClient
	stacks   warrenv1connect.StackServiceClient
	url      string
}

func serve(t *testing.T, who caller.Caller, fails error) *audited {
	t.Helper()
	a := &audited{}
	log := audit.New(access.NewRules(), slog.New(slog.NewTextHandler(t.Output(), nil)), &a.file)
	mux, s := http.NewServeMux(), services{err: fails}
	srv := connect.NewServer(log.Interceptor)
	warrenv1connect.RegisterServiceServiceHandler(srv, s)
	warrenv1connect.RegisterManagerServiceHandler(srv, s)
	warrenv1connect.RegisterMembershipServiceHandler(srv, s)
	warrenv1connect.RegisterStackServiceHandler(srv, s)
	connecthttp.Mount(mux, srv)

	handler := log.Handler(mux)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(w, r.WithContext(caller.With(r.Context(), who)))
	}))
	t.Cleanup(server.Close)
	a.url = server.URL
	a.services = warrenv1connect.NewServiceServiceClient(rpc.NewClient(server.Client(), server.URL))
	a.manager = warrenv1connect.NewManagerServiceClient(rpc.NewClient(server.Client(), server.URL))
	a.members = warrenv1connect.NewMembershipServiceClient(rpc.NewClient(server.Client(), server.URL))
	a.stacks = warrenv1connect.NewStackServiceClient(rpc.NewClient(server.Client(), server.URL))
	return a
}

// wrote fails the test unless the audit log contains exactly these records.
func (a *audited) wrote(t *testing.T, want ...string) {
	t.Helper()
	if got := a.file.contents(t); strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("wrote\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

var (
	operator = caller.Caller{Role: warrenv1.Role_ROLE_OPERATOR, Name: "olga", Addr: "10.0.0.9:4711", Via: "m2"}
	root     = caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true}
	stranger = caller.Caller{Role: warrenv1.Role_ROLE_ANONYMOUS, Addr: "192.0.2.1:99"}
)

func create(name string) *warrenv1.CreateServiceRequest {
	return &warrenv1.CreateServiceRequest{Spec: &warrenv1.ServiceSpec{
		Name: name,
		Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "nginx", Env: []string{"PASSWORD=hunter2"}}},
	}}
}

func TestAuditRecordsCallThatCreatesService(t *testing.T) {
	a := serve(t, operator, nil)
	if _, err := a.services.CreateService(t.Context(), create("web")); err != nil {
		t.Fatal(err)
	}
	a.wrote(t, `{"addr":"10.0.0.9:4711","id":"abc","name":"olga","object":"web","outcome":"ok","role":"operator","rpc":"ServiceService/CreateService","version":7,"via":"m2"}`)
}

// TestAuditRecordsCommandOfTemporaryProgram creates a job as `warrenctl run --rm` does. The job is
// deleted soon after its end, so only the audit log shows later what the user has run.
func TestAuditRecordsCommandOfTemporaryProgram(t *testing.T) {
	a := serve(t, operator, nil)
	request := create("run-1")
	request.Spec.Task.Attached, request.Spec.Task.Container.Args = true, []string{"psql", "-h", "db"}
	if _, err := a.services.CreateService(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	a.wrote(t, `{"addr":"10.0.0.9:4711","command":"psql -h db","id":"abc","image":"nginx","name":"olga","object":"run-1","outcome":"ok","role":"operator","rpc":"ServiceService/CreateService","version":7,"via":"m2"}`)
}

func TestAuditRecordsWhatProgramsCanReach(t *testing.T) {
	a := serve(t, operator, nil)
	request := create("web")
	request.Spec.Task.Network = warrenv1.NetworkMode_NETWORK_MODE_HOST
	c := request.GetSpec().GetTask().GetContainer()
	c.Privileged, c.Secrets = true, []*warrenv1.SecretUse{{Name: "password"}, {Name: "key", Kind: warrenv1.SecretKind_SECRET_KIND_SECRET}, {Name: "nginx.conf", Kind: warrenv1.SecretKind_SECRET_KIND_CONFIG}}
	c.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/srv", Target: "/data"}}
	if _, err := a.services.CreateService(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	stack := &warrenv1.DeployStackRequest{Name: "shop", Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{create("shop_db").GetSpec(), request.GetSpec()}}}
	_, _ = a.stacks.DeployStack(t.Context(), stack)
	const reach = `"secrets":"key, password"`
	if all := a.file.contents(t); len(all) != 2 || !strings.Contains(all[0], `"host":"privileged, host network, bind mount /srv"`) || !strings.Contains(all[0], reach) ||
		!strings.Contains(all[1], `"host":"web: privileged, host network, bind mount /srv"`) || !strings.Contains(all[1], reach) {
		t.Errorf("wrote %q", all)
	}
}

func TestAuditRecordsLongCommandOfUser(t *testing.T) {
	query := strings.Repeat("select 1; ", 100) + "drop table sales"
	for _, who := range []caller.Caller{operator, stranger} {
		a := serve(t, who, errors.New("refused"))
		request := create("run-1")
		request.Spec.Task.Attached, request.Spec.Task.Container.Args = true, []string{"psql", "-c", query}
		_, _ = a.services.CreateService(t.Context(), request)
		if all := a.file.contents(t); len(all) != 1 || strings.Contains(all[0], "drop table sales") != (who.Role == operator.Role) {
			t.Errorf("%v: wrote %q", who, all)
		}
	}
}

func TestAuditIgnoresCallsThatOnlyRead(t *testing.T) {
	a := serve(t, operator, nil)
	if _, err := a.services.ListServices(t.Context(), &warrenv1.ListServicesRequest{}); err != nil {
		t.Fatal(err)
	}
	a.wrote(t)
}

func TestAuditRecordsRefusedCall(t *testing.T) {
	a := serve(t, stranger, connect.NewError(connect.CodeUnauthenticated, "no certificate was shown"))
	_, _ = a.services.CreateService(t.Context(), create("web"))
	a.wrote(t, `{"addr":"192.0.2.1:99","error":"no certificate was shown","object":"web","outcome":"unauthenticated","role":"anonymous","rpc":"ServiceService/CreateService"}`)
}

func TestAuditWritesOneRecordPerStream(t *testing.T) {
	a := serve(t, root, nil)
	stream, err := a.manager.RestoreManager(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range []*warrenv1.RestoreManagerRequest{
		{Message: &warrenv1.RestoreManagerRequest_Options{Options: &warrenv1.RestoreOptions{Force: true}}},
		{Message: &warrenv1.RestoreManagerRequest_Piece{Piece: []byte("state")}},
	} {
		if err := stream.Send(m); err != nil {
			t.Fatal(err)
		}
	}
	a.wrote(t)
	if _, err := stream.CloseAndReceive(); err != nil {
		t.Fatal(err)
	}
	a.wrote(t, `{"id":"c1","local":true,"name":"root","outcome":"ok","role":"admin","rpc":"ManagerService/RestoreManager","with":"force"}`)
}

func TestAuditRecordOfJoinOmitsToken(t *testing.T) {
	a := serve(t, stranger, nil)
	if _, err := a.members.Join(t.Context(), &warrenv1.JoinRequest{Token: "WRNTKN-1-x-y"}); err != nil {
		t.Fatal(err)
	}
	a.wrote(t, `{"addr":"192.0.2.1:99","id":"node1","outcome":"ok","role":"anonymous","rpc":"MembershipService/Join"}`)
}

func TestAuditRecordsUnreadableRequest(t *testing.T) {
	a := serve(t, root, nil)
	res, err := http.Post(a.url+warrenv1connect.ServiceServiceCreateServiceProcedure, "application/json", strings.NewReader("{"))
	if err != nil {
		t.Fatal(err)
	}
	res.Body.Close()
	a.wrote(t, `{"error":"the request could not be read","local":true,"name":"root","outcome":"invalid_argument","role":"admin","rpc":"ServiceService/CreateService"}`)
}

func TestAuditShortensLongTexts(t *testing.T) {
	a := serve(t, root, connect.NewError(connect.CodeInvalidArgument, strings.Repeat("é", 10_000)))
	_, _ = a.services.CreateService(t.Context(), create(strings.Repeat("x", 100_000)))
	if all := a.file.contents(t); len(all) != 1 || len(all[0]) > 1000 {
		t.Errorf("%d lines, %d bytes", len(all), len(strings.Join(all, "")))
	}
}

func TestAuditRecordsAllRefusedCallsOfUsers(t *testing.T) {
	const calls = 100
	a := serve(t, operator, connect.NewError(connect.CodePermissionDenied, "no"))
	for range calls {
		_, _ = a.services.CreateService(t.Context(), create("web"))
	}
	if all := a.file.contents(t); len(all) != calls {
		t.Errorf("%d of %d refusals of an operator were recorded", len(all), calls)
	}
}

// TestAuditNeverRecordsSecrets sends every request with a different marker in each text field. It
// then checks which markers are in the log.
func TestAuditNeverRecordsSecrets(t *testing.T) {
	for method := range access.Methods() {
		if method.IsStreamingClient() {
			continue // see TestAuditWritesOneRecordPerStream
		}
		request := dynamicpb.NewMessage(method.Input())
		marks := map[string]protoreflect.FieldDescriptor{}
		fill(request, marks, 0)
		var file lines
		log := audit.New(access.NewRules(), slog.New(slog.DiscardHandler), &file)
		call := log.Interceptor(func(context.Context, connect.Spec, connect.ServerStream) error { return errors.New("no") })
		if err := call(t.Context(), connect.Spec{Procedure: access.Procedure(method), Schema: method}, asked{request: concrete(t, request)}); err == nil {
			t.Fatal("the call was not made")
		}
		for mark, field := range marks {
			if strings.Contains(file.String(), mark) && !fit[field.Name()] {
				t.Errorf("%s: the log contains %s: %s", method.FullName(), field.FullName(), file.String())
			}
		}
	}
}

// fit contains the names of the text fields that may appear in the audit log.
var fit = map[protoreflect.Name]bool{
	"ref": true, "refs": true, "name": true, "addr": true, "advertise_addr": true, "task": true, "path": true, "host": true, "source": true,
	"repository": true, "tag": true, "node": true, "nodes": true, "address": true, "device_cgroup_rules": true,
	"stack": true, "volume": true, "copy": true,
}

// fill sets every text field of m to a different marker. It adds each marker and its field to the
// map `marks`.
func fill(m protoreflect.Message, marks map[string]protoreflect.FieldDescriptor, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		switch {
		case f.IsMap() || depth > 4:
		case f.Kind() == protoreflect.MessageKind && f.IsList():
			fill(m.Mutable(f).List().AppendMutable().Message(), marks, depth+1)
		case f.Kind() == protoreflect.MessageKind:
			fill(m.Mutable(f).Message(), marks, depth+1)
		case f.Kind() == protoreflect.StringKind:
			mark := fmt.Sprintf("mark%dend", len(marks))
			marks[mark] = f
			if f.IsList() {
				m.Mutable(f).List().Append(protoreflect.ValueOfString(mark))
			} else {
				m.Set(f, protoreflect.ValueOfString(mark))
			}
		}
	}
}

// concrete converts a message to its generated type.
func concrete(t *testing.T, m *dynamicpb.Message) proto.Message {
	t.Helper()
	out, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	known, err := protoregistry.GlobalTypes.FindMessageByName(m.Descriptor().FullName())
	if err != nil {
		t.Fatal(err)
	}
	made := known.New().Interface()
	if err := proto.Unmarshal(out, made); err != nil {
		t.Fatal(err)
	}
	return made
}

// asked is a call with this request, whose type can be any.
type asked struct {
	connect.ServerStream
	request proto.Message
}

func (a asked) Receive(m any) error {
	proto.Merge(m.(proto.Message), a.request)
	return nil
}

func TestAuditFileHasMode0600AndKeepsOldLines(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	for range 2 {
		f, err := audit.Open(path, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Write([]byte("line\n")); err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
	info, err := os.Stat(path)
	if err != nil || info.Mode().Perm() != 0o600 || info.Size() != 10 {
		t.Errorf("%v, %v", info, err)
	}
	if _, err := audit.Open(filepath.Join(path, "x"), nil); err == nil || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v", err)
	}
}

func TestAuditFileWriteErrorLogged(t *testing.T) {
	var told bytes.Buffer
	f, err := audit.Open("/dev/full", slog.New(slog.NewTextHandler(&told, nil)))
	if err != nil {
		t.Skip(err)
	}
	defer f.Close()
	if _, err := f.Write([]byte("line\n")); err == nil || !strings.Contains(told.String(), "cannot write a record of the audit log to its file") {
		t.Errorf("%v, told %q", err, told.String())
	}
}
