package scheduled

import (
	"io"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/backup/targets/s3test"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const s3User, s3Password = s3test.User, s3test.Password

func TestBackupOfScheduleToS3Server(t *testing.T) {
	endpoint, client := s3test.Start(t)
	b, err := targets.Open(targets.Settings{
		To: "s3://backups/shop", S3: &warrenv1.S3Settings{Endpoint: endpoint, Region: s3test.Region}, Credentials: s3User + ":" + s3Password,
	})
	if err != nil {
		t.Fatal(err)
	}
	old := targets.File{Name: "nightly-20261219T030000Z-16-cluster.backup", Size: 3}
	if err := b.Write(t.Context(), old.Name, strings.NewReader("old"), nil, func(io.Reader) error { return nil }); err != nil {
		t.Fatal(err)
	}
	interrupted, err := client.NewMultipartUpload(t.Context(), "backups", "shop/"+old.Name, minio.PutObjectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	files, err := b.List(t.Context(), "nightly-")
	if err != nil || len(files) != 2 || files[0] != old || files[1] != (targets.File{Name: old.Name, Incomplete: interrupted}) {
		t.Fatalf("got %v, %v", files, err)
	}
	f := newFixture(t, scheduled("nightly", ofCluster("s3://backups/shop/", 1), func(s *warrenv1.Schedule) {
		s.Spec.GetClusterBackup().S3 = &warrenv1.S3Settings{Endpoint: endpoint, Region: s3test.Region, CredentialsSecret: "s3"}
	}))
	run := f.run("nightly")
	name, ok := strings.CutPrefix(run.GetFile(), "s3://backups/shop/")
	if run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE || !ok || run.GetSizeBytes() == 0 || run.GetMessage() != "" {
		t.Fatalf("the run is %v", run)
	}
	if files, err := b.List(t.Context(), ""); err != nil || len(files) != 1 || files[0] != (targets.File{Name: name, Size: run.GetSizeBytes()}) {
		t.Errorf("the bucket contains %v, %v", files, err)
	}
}
