package dashboard

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

func startWithStack(t *testing.T) *simcluster.Cluster {
	t.Helper()
	c := start(t)
	_, err := c.Client.Stacks.DeployStack(t.Context(), &warrenv1.DeployStackRequest{Name: "shop", Spec: &warrenv1.StackSpec{
		Services: []*warrenv1.ServiceSpec{{
			Name: "shop_saved", Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "app:1"}},
			Mode: &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{Replicas: 1}},
		}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestStackShowsAgeOfLastBackup(t *testing.T) {
	c := startWithStack(t)
	b := open(t, c.Client)
	b.visit("/stacks/shop")
	b.sees("Last good backup: none")

	runOnce(t, c, &warrenv1.ScheduleSpec{Action: &warrenv1.ScheduleSpec_StackBackup{
		StackBackup: &warrenv1.ScheduledStackBackup{Stack: "shop", Backup: backupTarget(t, c)},
	}})
	b.do("wait for the age", chromedp.WaitVisible(`//p[contains(., "Last good backup")]//time`))
}

func TestCopyShowsOriginalAndEnd(t *testing.T) {
	c := startWithStack(t)
	req := &warrenv1.CopyStackRequest{Stack: "shop", Copy: "staging", NoData: true, Expires: durationpb.New(time.Hour)}
	stream, err := c.Client.Backups.CopyStack(t.Context(), req)
	for err == nil {
		_, err = stream.Receive()
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	defer stream.Close()
	b := open(t, c.Client)
	b.visit("/stacks/staging")
	b.sees("Isolated copy of shop, until")
}

// backUp creates a schedule that backs up a volume, and starts its first run.
func backUp(t *testing.T, c *simcluster.Cluster, volume string) {
	t.Helper()
	runOnce(t, c, &warrenv1.ScheduleSpec{Action: &warrenv1.ScheduleSpec_VolumeBackup{
		VolumeBackup: &warrenv1.ScheduledVolumeBackup{Volume: volume, Backup: backupTarget(t, c)},
	}})
}

// backupTarget creates a passphrase, and returns a new folder as the target of backups.
func backupTarget(t *testing.T, c *simcluster.Cluster) *warrenv1.ScheduledBackup {
	t.Helper()
	_, err := c.Client.Secrets.CreateSecret(t.Context(), &warrenv1.CreateSecretRequest{
		Spec:  &warrenv1.SecretSpec{Kind: warrenv1.SecretKind_SECRET_KIND_SECRET, Name: "passphrase", ForBackups: true},
		Value: []byte("correct horse battery staple"),
	})
	if err != nil {
		t.Fatal(err)
	}
	return &warrenv1.ScheduledBackup{To: t.TempDir(), PassphraseSecret: "passphrase"}
}

// runOnce creates the schedule "backup" with the spec's action, and starts its first run.
func runOnce(t *testing.T, c *simcluster.Cluster, spec *warrenv1.ScheduleSpec) {
	t.Helper()
	spec.Name, spec.Cron = "backup", "@yearly"
	_, err := c.Client.Schedules.CreateSchedule(t.Context(), &warrenv1.CreateScheduleRequest{Spec: spec})
	if err == nil {
		_, err = c.Client.Schedules.RunSchedule(t.Context(), &warrenv1.RunScheduleRequest{Name: "backup"})
	}
	if err != nil {
		t.Fatal(err)
	}
}
