package api

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/backup"
	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/clusterops"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/manager/trust/keyring"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/tokens"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// leader is a mock of the membership of a manager that is the leader.
type leader struct {
	requests.Membership
	initialize func(*warrenv1.ClusterSpec) (*warrenv1.Cluster, error)
}

func (leader) Ready(context.Context) error { return nil }

func (leader) AgentAddr() string { return "" }

func (l leader) Initialize(_ context.Context, spec *warrenv1.ClusterSpec, _ requests.Addresses) (*warrenv1.Cluster, error) {
	return l.initialize(spec)
}

// listenTo starts a server for this handler. All calls are made by root on the server's machine.
func listenTo(t *testing.T, handler http.Handler) *httptest.Server {
	t.Helper()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(w, r.WithContext(caller.With(r.Context(), caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true})))
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	return server
}

// founded returns a store with a new cluster and the given objects, and the cluster's certificate
// authority.
func founded(t *testing.T, objects ...state.Object) (*state.Store, *authority.Authority, authority.Key, *statetest.Proposer) {
	t.Helper()
	k := authority.NewKey()
	kept, err := authority.Create(statetest.ClusterID, k, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	store := statetest.New(t, append(objects, statetest.Cluster(), kept)...)
	proposer := statetest.NewProposer(store)
	a := authority.New(store, proposer)
	a.SetKey(k)
	return store, a, k, proposer
}

func whole(t *testing.T, store *state.Store, a *authority.Authority, proposer *statetest.Proposer, l leader) *httptest.Server {
	t.Helper()
	handler, err := New(Options{
		Store: store, Proposer: proposer, Membership: l, Events: events.NewLog(), Authority: a,
		Sessions: warrenv1connect.UnimplementedSessionServiceHandler{}, Logs: warrenv1connect.UnimplementedLogServiceHandler{},
		Closing: t.Context(), Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	return listenTo(t, handler)
}

func TestClusterBackupSentInSeveralMessages(t *testing.T) {
	big := statetest.Replicated("web", 1, func(s *warrenv1.Service) {
		s.Spec.Labels = map[string]string{"text": strings.Repeat("x", 3*clusterops.PieceBytes)}
	})
	store, a, k, proposer := founded(t, big)
	server := whole(t, store, a, proposer, leader{})
	stream, err := warrenv1connect.NewClusterServiceClient(rpc.NewClient(server.Client(), server.URL)).BackupCluster(t.Context(), &warrenv1.BackupClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	var file bytes.Buffer
	messages := 0
	for msg, err := range rpc.Messages(stream) {
		if err != nil {
			t.Fatal(err)
		}
		messages++
		if n := len(msg.GetPiece()); n == 0 || n > clusterops.PieceBytes {
			t.Errorf("a piece of %d bytes", n)
		}
		file.Write(msg.GetPiece())
	}
	c, err := backupfile.Check(bytes.NewReader(file.Bytes()))
	if err != nil || messages < 4 || c.Services != 1 || !bytes.Equal(c.Header.GetClusterKey(), k.Secret()) {
		t.Errorf("%d messages, %+v, %v", messages, c, err)
	}
}

func TestGetUnlockKeyFailsWithoutAutolock(t *testing.T) {
	store, a, _, proposer := founded(t)
	server := whole(t, store, a, proposer, leader{initialize: func(spec *warrenv1.ClusterSpec) (*warrenv1.Cluster, error) {
		return &warrenv1.Cluster{Spec: spec}, nil
	}})
	clusters := warrenv1connect.NewClusterServiceClient(rpc.NewClient(server.Client(), server.URL))
	trust := warrenv1connect.NewTrustServiceClient(rpc.NewClient(server.Client(), server.URL))
	get := func(rotate bool) (tokens.UnlockKey, error) {
		res, err := trust.GetUnlockKey(t.Context(), &warrenv1.GetUnlockKeyRequest{Rotate: rotate})
		if err != nil {
			return tokens.UnlockKey{}, err
		}
		return tokens.ParseUnlockKey(res.GetKey())
	}
	update := func(on bool) {
		t.Helper()
		spec := proto.CloneOf(store.Snapshot().Cluster().GetSpec())
		spec.Autolock = on
		if _, err := clusters.UpdateCluster(t.Context(), &warrenv1.UpdateClusterRequest{Spec: spec}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := get(false); connect.CodeOf(err) != connect.CodeFailedPrecondition || !strings.Contains(err.Error(), "--autolock=true") {
		t.Errorf("without autolock: %v", err)
	}
	update(true)
	first, err := get(false)
	if err != nil {
		t.Fatal(err)
	}
	update(true)
	if again, err := get(false); err != nil || !again.Equal(first) {
		t.Errorf("the key has changed: %v", err)
	}
	res, err := clusters.InitCluster(t.Context(), &warrenv1.InitClusterRequest{Spec: &warrenv1.ClusterSpec{Autolock: true}})
	if err != nil || res.GetUnlockKey() != first.Text() {
		t.Errorf("after init: %v", err)
	}
	if second, err := get(true); err != nil || second.Equal(first) {
		t.Errorf("after rotation: %v", err)
	}
	update(false)
	if _, err := get(true); connect.CodeOf(err) != connect.CodeFailedPrecondition {
		t.Errorf("after the rotation: %v", err)
	}
}

// lock is a mock of a locked key ring that accepts only one unlock key.
type lock struct {
	key    tokens.UnlockKey
	opened bool
	early  bool
}

func (l *lock) Unlock(k tokens.UnlockKey) error {
	switch {
	case l.opened:
		return keyring.ErrNotLocked
	case l.early:
		return keyring.ErrEarly
	case !k.Equal(l.key):
		return keyring.ErrWrongKey
	}
	l.opened = true
	return nil
}

func TestLockedManagerRefusesMostCalls(t *testing.T) {
	l := &lock{key: tokens.NewUnlockKey()}
	var audit bytes.Buffer
	gate, err := NewLock(LockOptions{
		AuditFile: &audit,
		Keys:      l,
		Describe:  func() *warrenv1.GetManagerResponse { return &warrenv1.GetManagerResponse{Id: "m1"} },
		Logger:    slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	close(gate.done) // the data is open as soon as the key is accepted
	server := listenTo(t, gate.locked)
	managers := warrenv1connect.NewManagerServiceClient(rpc.NewClient(server.Client(), server.URL))
	got, err := managers.GetManager(t.Context(), &warrenv1.GetManagerRequest{})
	if err != nil || got.GetState() != warrenv1.ManagerState_MANAGER_STATE_LOCKED || got.GetId() != "m1" || !strings.Contains(got.GetProblem(), "cluster unlock") {
		t.Errorf("%v, %v", got, err)
	}
	version, err := warrenv1connect.NewClusterServiceClient(rpc.NewClient(server.Client(), server.URL)).GetVersion(t.Context(), &warrenv1.GetVersionRequest{})
	if err != nil || !version.GetInitialized() {
		t.Errorf("%v, %v", version, err)
	}

	for method := range access.Methods() {
		procedure := access.Procedure(method)
		switch procedure {
		case warrenv1connect.ManagerServiceGetManagerProcedure, warrenv1connect.ManagerServiceUnlockManagerProcedure, warrenv1connect.ClusterServiceGetVersionProcedure:
			continue
		}
		// Use the gRPC protocol, which works for unary calls and streams. JSON works only for unary
		// calls.
		client := rpc.NewClient(server.Client(), server.URL, connecthttp.WithGRPC())
		err := client.CallUnary(t.Context(), connect.Spec{Procedure: procedure}, &warrenv1.GetManagerRequest{}, &warrenv1.GetManagerResponse{})
		if code := connect.CodeOf(err); code != connect.CodeFailedPrecondition && code != connect.CodePermissionDenied || err == nil {
			t.Errorf("%s: %v", procedure, err)
		}
		if connect.CodeOf(err) == connect.CodeFailedPrecondition && !strings.Contains(err.Error(), "run `warrenctl cluster unlock`") {
			t.Errorf("%s: %v", procedure, err)
		}
	}
	res, err := server.Client().Post(server.URL+"/", "text/plain", nil)
	if err != nil {
		t.Fatal(err)
	}
	if res.Body.Close(); res.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("another account gets status %d", res.StatusCode)
	}

	give := func(key string) error {
		_, err := managers.UnlockManager(t.Context(), &warrenv1.UnlockManagerRequest{Key: key})
		return err
	}
	l.early = true
	if err := give(l.key.Text()); connect.CodeOf(err) != connect.CodeResourceExhausted {
		t.Errorf("too early: %v", err)
	}
	l.early = false
	if err := give("sesame"); connect.CodeOf(err) != connect.CodeInvalidArgument || strings.Contains(err.Error(), "sesame") {
		t.Errorf("a malformed key: %v", err)
	}
	if err := give(tokens.NewUnlockKey().Text()); connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("a wrong key: %v", err)
	}
	if err := give(l.key.Text()); err != nil {
		t.Errorf("the right key: %v", err)
	}
	for _, line := range []string{
		`"rpc":"ManagerService/UnlockManager","outcome":"permission_denied"`, `"rpc":"ManagerService/UnlockManager","outcome":"ok"`,
		`"rpc":"ServiceService/CreateService","outcome":"failed_precondition"`,
	} {
		if !strings.Contains(audit.String(), line) {
			t.Errorf("the audit log has no line with %s", line)
		}
	}
	if strings.Contains(audit.String(), l.key.Text()) {
		t.Error("the audit log contains the unlock key")
	}
	if err := give(l.key.Text()); connect.CodeOf(err) != connect.CodeFailedPrecondition {
		t.Errorf("the right key again: %v", err)
	}
}

type waiting struct {
	folder   string
	refuses  error
	restored state.Snapshot
	options  *warrenv1.RestoreOptions
	calls    int
}

func (w *waiting) Admit(_ context.Context, o *warrenv1.RestoreOptions) (self, folder string, err error) {
	if w.refuses != nil && !o.GetForce() {
		return "", "", w.refuses
	}
	return "m9", w.folder, nil
}

func (w *waiting) Restore(_ context.Context, o *warrenv1.RestoreOptions, r *backup.Restoration) error {
	w.calls++
	w.options = o
	store := state.NewStore()
	from, err := r.State()
	if err == nil {
		err = store.Load(from)
	}
	w.restored = store.Snapshot()
	return err
}

// restorable is a handler that implements only the RPC RestoreManager. The field `to` contains the
// manager that is restored.
type restorable struct {
	warrenv1connect.UnimplementedManagerServiceHandler
	to *waiting
}

func (h restorable) RestoreManager(ctx context.Context, stream warrenv1connect.ManagerServiceRestoreManagerServerStream) (*warrenv1.RestoreManagerResponse, error) {
	return restoreManager(ctx, stream, h.to)
}

func TestRestoreManagerRefusesInvalidBackups(t *testing.T) {
	store, _, k, _ := founded(t, statetest.Replicated("web", 1))
	var b bytes.Buffer
	if err := backup.Take(&b, store.Snapshot(), k, time.Now()); err != nil {
		t.Fatal(err)
	}
	file := b.Bytes()
	w := &waiting{folder: t.TempDir()}
	mux := http.NewServeMux()
	srv := connect.NewServer(outcome(slog.New(slog.DiscardHandler)))
	warrenv1connect.RegisterManagerServiceHandler(srv, restorable{to: w})
	connecthttp.Mount(mux, srv)
	server := listenTo(t, mux)
	client := warrenv1connect.NewManagerServiceClient(rpc.NewClient(server.Client(), server.URL))

	options := func(o *warrenv1.RestoreOptions) *warrenv1.RestoreManagerRequest {
		return &warrenv1.RestoreManagerRequest{Message: &warrenv1.RestoreManagerRequest_Options{Options: o}}
	}
	send := func(o *warrenv1.RestoreOptions, pieces ...[]byte) (*warrenv1.RestoreManagerResponse, error) {
		stream, err := client.RestoreManager(t.Context())
		if err != nil {
			return nil, err
		}
		if o != nil {
			_ = stream.Send(options(o))
		}
		for _, p := range pieces {
			_ = stream.Send(&warrenv1.RestoreManagerRequest{Message: &warrenv1.RestoreManagerRequest_Piece{Piece: p}})
		}
		res, err := stream.CloseAndReceive()
		if err != nil {
			return nil, err
		}
		return res, nil
	}
	altered := bytes.Clone(file)
	altered[len(altered)/2] ^= 1
	newer := bytes.Clone(file)
	newer[11] = 9
	none := &warrenv1.RestoreOptions{}
	for name, c := range map[string]struct {
		options *warrenv1.RestoreOptions
		file    []byte
		code    connect.Code
		words   string
	}{
		"without options": {nil, file, connect.CodeInvalidArgument, "options"},
		"cut short":       {none, file[:len(file)-7], connect.CodeDataLoss, "cut short"},
		"altered":         {none, altered, connect.CodeDataLoss, "altered"},
		"newer":           {none, newer, connect.CodeFailedPrecondition, "upgrade"},
		"something else":  {none, []byte(strings.Repeat("hello", 99)), connect.CodeInvalidArgument, "not a backup"},
		"empty":           {none, nil, connect.CodeDataLoss, "cut short"},
	} {
		if _, err := send(c.options, c.file); connect.CodeOf(err) != c.code || err == nil || !strings.Contains(err.Error(), c.words) {
			t.Errorf("%s: %v", name, err)
		}
	}
	w.refuses = consensus.ErrInitialized
	if _, err := send(none, file); connect.CodeOf(err) != connect.CodeAlreadyExists {
		t.Errorf("a manager with a cluster: %v", err)
	}
	if w.calls != 0 {
		t.Fatalf("restored %d times, want none", w.calls)
	}
	forced := &warrenv1.RestoreOptions{Force: true, AdvertiseAddr: "a:1"}
	res, err := send(forced, file[:10], nil, file[10:100], file[100:])
	if err != nil || res.GetClusterId() != statetest.ClusterID || res.GetClusterName() != "test" {
		t.Fatalf("%v, %v", res, err)
	}
	if w.calls != 1 || !proto.Equal(w.options, forced) || w.restored.ServiceByName("web") == nil {
		t.Errorf("restored %d times with %v", w.calls, w.options)
	}
	if left, err := os.ReadDir(w.folder); err != nil || len(left) != 0 {
		t.Errorf("files left: %v, %v", left, err)
	}
}
