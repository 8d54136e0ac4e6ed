package scheduled

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	s3User     = "warren"
	s3Password = "not/a+secret"
	s3Region   = "eu-test-1"
)

// startS3 starts a real S3 server (https://github.com/versity/versitygw) on loopback, with the
// bucket `backups`. It returns the server's URL.
func startS3(t *testing.T) string {
	t.Helper()
	// This builds the server if Go's build cache does not have it.
	build := exec.CommandContext(t.Context(), "go", "tool", "-n", "s3server")
	build.Dir = filepath.Join("testdata", "s3server")
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // uses the packages that are compiled already
	var problem bytes.Buffer
	build.Stderr = &problem
	program, err := build.Output()
	if err != nil {
		t.Fatalf("build the S3 server: %v\n%s", err, problem.Bytes())
	}
	// Other tests use 127.0.0.1, so they cannot take the port before the server does.
	free, err := net.Listen("tcp", "127.0.0.2:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := free.Addr().String()
	if err := free.Close(); err != nil {
		t.Fatal(err)
	}
	var output bytes.Buffer
	server := exec.CommandContext(t.Context(), strings.TrimSpace(string(program)), addr, s3Region, s3User, s3Password, t.TempDir(), t.TempDir(), t.TempDir())
	server.Stdout, server.Stderr = &output, &output
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Wait() }()
	t.Cleanup(func() {
		_ = server.Process.Kill()
		<-ended
	})
	for {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			_ = c.Close()
			break
		}
		select {
		case err := <-ended:
			ended <- err
			t.Fatalf("the S3 server ended with %v: %s", err, output.Bytes())
		case <-time.After(20 * time.Millisecond):
		}
	}
	b := connect3(t, "http://"+addr, "backups", s3Region, s3Password)
	if err := b.client.MakeBucket(t.Context(), "backups", minio.MakeBucketOptions{Region: s3Region}); err != nil {
		t.Fatal(err)
	}
	return "http://" + addr
}

func connect3(t *testing.T, endpoint, name, region, password string) *bucket {
	t.Helper()
	b, err := newBucket(name, "shop", &warrenv1.S3Settings{Endpoint: endpoint, Region: region}, specs.S3Credentials{AccessKeyID: s3User, SecretAccessKey: password})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestBackupToS3Server(t *testing.T) {
	endpoint := startS3(t)
	b := connect3(t, endpoint, "backups", s3Region, s3Password)

	t.Run("backup of a schedule", func(t *testing.T) {
		old := file{name: "nightly-20261219T030000Z-16-cluster.backup"}
		if err := b.upload(t.Context(), old.name, strings.NewReader("old"), nil); err != nil {
			t.Fatal(err)
		}
		interrupted, err := b.client.NewMultipartUpload(t.Context(), "backups", "shop/"+old.name, minio.PutObjectOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if files, err := b.list(t.Context(), "nightly-"); err != nil || len(files) != 2 || files[0] != old || files[1] != (file{old.name, interrupted}) {
			t.Fatalf("got %v, %v", files, err)
		}
		f := newFixture(t, scheduled("nightly", ofCluster("s3://backups/shop/", 1), func(s *warrenv1.Schedule) {
			s.Spec.GetClusterBackup().S3 = &warrenv1.S3Settings{Endpoint: endpoint, Region: s3Region, CredentialsSecret: "s3"}
		}))
		run := f.run("nightly")
		name, ok := strings.CutPrefix(run.GetFile(), "s3://backups/shop/")
		if run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE || !ok || run.GetSizeBytes() == 0 || run.GetMessage() != "" {
			t.Fatalf("the run is %v", run)
		}
		if files, err := b.list(t.Context(), ""); err != nil || len(files) != 1 || files[0] != (file{name: name}) {
			t.Errorf("the bucket contains %v, %v", files, err)
		}
	})

	t.Run("several parts", func(t *testing.T) {
		content := make([]byte, 3*minPart+1)
		_, _ = rand.Read(content)
		for size, expected := range map[int]int64{minPart: 0, 2 * minPart: 0, len(content): 0, len(content) - 1: 2 * minPart * maxParts * 8 / 10} {
			err := b.write(t.Context(), "large", bytes.NewReader(content[:size]), func() int64 { return expected }, func(stored io.Reader) error {
				got, err := io.ReadAll(stored)
				if !bytes.Equal(got, content[:size]) {
					t.Errorf("%d of %d bytes are stored, or others", len(got), size)
				}
				return err
			})
			if err != nil {
				t.Errorf("%d bytes: %v", size, err)
			}
		}
	})

	t.Run("failed backup leaves nothing", func(t *testing.T) {
		problem := errors.New("the node is gone")
		from := io.MultiReader(bytes.NewReader(make([]byte, minPart+1)), readError{problem})
		if err := b.write(t.Context(), "half", from, func() int64 { return 0 }, nil); !errors.Is(err, problem) {
			t.Errorf("got %v", err)
		}
		if err := b.write(t.Context(), "half", strings.NewReader("text"), nil, func(io.Reader) error { return problem }); !errors.Is(err, problem) {
			t.Errorf("got %v", err)
		}
		if files, err := b.list(t.Context(), "half"); err != nil || len(files) > 0 {
			t.Errorf("the bucket contains %v, %v", files, err)
		}
	})

	t.Run("deleted file in a bucket with versioning", func(t *testing.T) {
		if err := b.client.MakeBucket(t.Context(), "versions", minio.MakeBucketOptions{Region: s3Region}); err != nil {
			t.Fatal(err)
		}
		if err := b.client.EnableVersioning(t.Context(), "versions"); err != nil {
			t.Fatal(err)
		}
		b := connect3(t, endpoint, "versions", s3Region, s3Password)
		for _, name := range []string{"nightly", "nightly", "nightly-2"} {
			if err := b.upload(t.Context(), name, strings.NewReader("old"), nil); err != nil {
				t.Fatal(err)
			}
		}
		if err := b.remove(t.Context(), file{name: "nightly"}); err != nil {
			t.Error(err)
		}
		var left []string
		for o := range b.client.ListObjectsIter(t.Context(), "versions", minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
			left = append(left, o.Key)
		}
		if !slices.Equal(left, []string{"shop/nightly-2"}) {
			t.Errorf("the bucket still has versions of %q", left)
		}
	})

	for name, c := range map[string]struct{ bucket, region, password, want string }{
		"wrong key":      {"backups", s3Region, "wrong", "refuses the credentials: check the secret access key"},
		"missing bucket": {"missing", s3Region, s3Password, "has no bucket missing: create it first"},
		"wrong region":   {"backups", "us-east-1", s3Password, "is in another region (" + s3Region + ")"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := connect3(t, endpoint, c.bucket, c.region, c.password).list(t.Context(), "")
			if err == nil || !isFinal(err) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v", err)
			}
		})
	}
	t.Run("wrong clock", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { // the time is midnight of 2000-01-01
			b := connect3(t, endpoint, "backups", s3Region, s3Password)
			defer b.close()
			_, err := b.list(t.Context(), "")
			if err == nil || !isFinal(err) || !strings.Contains(err.Error(), "the clocks of this manager and of") {
				t.Errorf("got %v", err)
			}
		})
	})
}

type readError struct{ error }

// Read implements io.Reader.
func (r readError) Read([]byte) (int, error) { return 0, r.error }
