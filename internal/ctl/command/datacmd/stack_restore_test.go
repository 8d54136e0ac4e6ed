package datacmd

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// backups is a mock of the BackupService, which has the backup b1.
type backups struct {
	warrenv1connect.UnimplementedBackupServiceHandler
	restores chan *warrenv1.RestoreStackRequest
	breaks   bool
}

func (b *backups) RestoreStack(
	_ context.Context, req *warrenv1.RestoreStackRequest, stream warrenv1connect.BackupServiceRestoreStackServerStream,
) error {
	stream.Send(&warrenv1.RestoreStackResponse{Backup: &warrenv1.StackBackup{Id: "b1"}, Replaces: true})
	if req.GetDryRun() || b.breaks {
		return nil
	}
	b.restores <- req
	return stream.Send(&warrenv1.RestoreStackResponse{Done: true, UndoBackup: "b2"})
}

func (b *backups) CopyFromBackup(
	_ context.Context, _ *warrenv1.CopyFromBackupRequest, stream warrenv1connect.BackupServiceCopyFromBackupServerStream,
) error {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	w.WriteHeader(&tar.Header{Name: "other", Size: 3, Mode: 0o600})
	w.Write([]byte("old"))
	w.Close()
	stream.Send(&warrenv1.CopyFromBackupResponse{Backup: &warrenv1.StackBackup{Id: "b1"}})
	stream.Send(&warrenv1.CopyFromBackupResponse{Data: archive.Bytes()})
	if b.breaks {
		return connect.NewError(connect.CodeDataLoss, "a pack is damaged")
	}
	return nil
}

// session returns a session with the mock, and all that its commands print.
func (b *backups) session(t *testing.T) (*command.Session, *bytes.Buffer) {
	b.restores = make(chan *warrenv1.RestoreStackRequest, 4)
	mux, srv := http.NewServeMux(), connect.NewServer()
	warrenv1connect.RegisterBackupServiceHandler(srv, b)
	connecthttp.Mount(mux, srv)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	printed := &bytes.Buffer{}
	return &command.Session{
		Client:  &client.Client{Backups: warrenv1connect.NewBackupServiceClient(rpc.NewClient(server.Client(), server.URL))},
		Streams: &output.Streams{Out: output.Stream{Writer: printed}, Err: output.Stream{Writer: printed}, Now: time.Now},
	}, printed
}

func TestRestoreNeedsConsentAndNamesShownBackup(t *testing.T) {
	mock := &backups{}
	s, printed := mock.session(t)
	restore := func(f RestoreFlags) error {
		_, err := f.Restore(t.Context(), s, &warrenv1.RestoreStackRequest{Stack: "shop", DataOnly: true}, "text", false)
		return err
	}
	for _, f := range []RestoreFlags{{}, {Yes: true, DryRun: true}, {Yes: true, At: new("")}, {Yes: true, Backup: new("")}} {
		if err := restore(f); (err == nil) != f.DryRun || len(mock.restores) > 0 {
			t.Fatalf("%+v: got %v after %d restores", f, err, len(mock.restores))
		}
	}
	if err := restore(RestoreFlags{Yes: true, At: new("10m ago")}); err != nil {
		t.Fatal(err)
	}
	if got := (<-mock.restores).GetBackup(); got.GetId() != "b1" || got.GetAt() != nil {
		t.Errorf("restored %v, want the id in the plan", got)
	}
	if !strings.Contains(printed.String(), "`warrenctl stack restore shop --data-only --backup b2`") {
		t.Errorf("the command that undoes the restore is missing:\n%s", printed)
	}
}

func TestBrokenRestoreStreamIsNoSuccess(t *testing.T) {
	s, printed := (&backups{breaks: true}).session(t)
	_, restoring := (&RestoreFlags{Yes: true}).Restore(t.Context(), s, &warrenv1.RestoreStackRequest{}, "text", false)
	copying := (&VolumeRestore{Volume: "data"}).copyFiles(t.Context(), s, t.TempDir())
	if restoring == nil || !strings.Contains(fmt.Sprint(copying), "damaged") {
		t.Errorf("got %v and %v after\n%s", restoring, copying, printed)
	}
}

func TestCopyFromBackupOverwritesOnlyWithReplace(t *testing.T) {
	s, _ := (&backups{}).session(t)
	file := filepath.Join(t.TempDir(), "7.png")
	for _, destination := range []string{file, filepath.Dir(file)} {
		for replace, want := range map[bool]string{false: "new", true: "old"} {
			os.WriteFile(file, []byte("new"), 0o600)
			c := &VolumeRestore{Replace: replace, stackBackupFlags: stackBackupFlags{Path: "avatars/7.png"}}
			err := c.copyFiles(t.Context(), s, destination)
			if got, _ := os.ReadFile(file); string(got) != want || (err == nil) != replace {
				t.Errorf("to %s, replace %v: got %q, %v", destination, replace, got, err)
			}
		}
	}
}

func TestCredentialsFileFromWindows(t *testing.T) {
	f := TargetFlags{S3CredentialsFile: filepath.Join(t.TempDir(), "keys")}
	for _, text := range []string{"\ufeffa:b\r\n", "\xff\xfea\x00:\x00b\x00"} {
		os.WriteFile(f.S3CredentialsFile, []byte(text), 0o600)
		if got, err := f.credentials(t.Context(), nil); got != "a:b" {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
}

func TestVariablesReplaceStoredKeysOnlyWithTarget(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "a")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "b")
	t.Setenv("AWS_SESSION_TOKEN", "")
	old := &warrenv1.ScheduledBackup{To: "s3://shop", S3: &warrenv1.S3Settings{Region: "eu", CredentialsSecret: "keys"}}
	for to, want := range map[string]string{"": "keys", "s3://shop": "a:b"} {
		got, err := new(TargetFlags).locate(t.Context(), nil, "--to", to, old)
		if got.GetS3().GetCredentialsSecret()+got.GetS3Credentials() != want || got.GetS3().GetRegion() != "eu" {
			t.Errorf("--to %q: got %v, %v", to, got, err)
		}
	}
}
