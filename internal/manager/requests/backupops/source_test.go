package backupops_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/caller"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func TestSourceObeysRulesOfSchedules(t *testing.T) {
	s := apitest.Serve(t, &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "nightly"}, Spec: &warrenv1.ScheduleSpec{
		Name: "nightly", Action: &warrenv1.ScheduleSpec_ClusterBackup{ClusterBackup: &warrenv1.ScheduledBackup{PassphraseSecret: "admins"}},
	}})
	backups := warrenv1connect.NewBackupServiceClient(rpc.NewClient(s.HTTP.Client(), s.URL))
	test := func(to, secret string) error {
		_, err := backups.TestBackupTarget(t.Context(), &warrenv1.TestBackupTargetRequest{
			Schedule: "nightly", Target: &warrenv1.BackupSource{To: to, PassphraseSecret: secret},
		})
		return err
	}
	s.As(warrenv1.Role_ROLE_OPERATOR)
	dir := t.TempDir()
	apitest.Refused(t, test(dir, "admins"), connect.CodePermissionDenied, "protects the backups of the cluster")
	apitest.Refused(t, test("relative", ""), connect.CodeInvalidArgument, "absolute path")
	apitest.Refused(t, test(dir+"/missing", ""), connect.CodeFailedPrecondition, "does not exist")
	if err := errors.Join(test(dir, ""), os.Remove(dir)); err != nil {
		t.Errorf("the test must succeed and leave no file: %v", err)
	}
}

func TestLeaderReadsOnlySetsOfOtherManager(t *testing.T) {
	const set = "shop-0123456789abcdef"
	dir, ctx := t.TempDir(), t.Context()
	os.Mkdir(filepath.Join(dir, set), 0o700)
	os.WriteFile(filepath.Join(dir, set, "key.age"), []byte("first"), 0o600)
	os.WriteFile(filepath.Join(dir, "other"), []byte("private"), 0o600)
	s := apitest.Serve(t, &statev1.Member{Meta: &warrenv1.Meta{Id: "m1"}})
	s.Caller = caller.Caller{Role: warrenv1.Role_ROLE_MANAGER, Name: "m1"}
	tree := targets.OpenRemote(dir, "m2", rpc.NewClient(s.HTTP.Client(), s.URL), func() {})
	if got, err := tree.List(ctx, "", false); err != nil || !slices.Equal(got, []targets.File{{Name: set + "/"}}) {
		t.Errorf("got %v, %v", got, err)
	}
	part, err := tree.Open(ctx, set+"/key.age", 1, 3)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(part); err != nil || string(got) != "irs" || part.Size != 3 {
		t.Errorf("got %q of %d bytes, %v", got, part.Size, err)
	}
	if _, err := tree.ReadFile(ctx, set+"/backups/x.age", 100); !errors.Is(err, targets.ErrMissing) {
		t.Errorf("got %v", err)
	}
	for _, name := range []string{"other", set + "/../other", set + "/backups/../../other"} {
		if _, err := tree.ReadFile(ctx, name, 100); err == nil || !strings.Contains(err.Error(), "is not a part of the backups") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
