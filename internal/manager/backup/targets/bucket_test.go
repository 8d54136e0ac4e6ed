package targets

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/minio/minio-go/v7"

	"github.com/cuemby/warren/internal/manager/backup/targets/s3test"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	s3User     = s3test.User
	s3Password = s3test.Password
	s3Region   = s3test.Region
)

func connect3(t *testing.T, endpoint, name, region, password string) *bucket {
	t.Helper()
	b, err := newBucket(name, "shop", &warrenv1.S3Settings{Endpoint: endpoint, Region: region}, specs.S3Credentials{AccessKeyID: s3User, SecretAccessKey: password})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestBackupToS3Server(t *testing.T) {
	endpoint, _ := s3test.Start(t)
	b := connect3(t, endpoint, "backups", s3Region, s3Password)

	t.Run("several parts", func(t *testing.T) {
		content := make([]byte, 3*minPart+1)
		_, _ = rand.Read(content)
		for size, expected := range map[int]int64{minPart: 0, 2 * minPart: 0, len(content): 0, len(content) - 1: 2 * minPart * maxParts * 8 / 10} {
			err := b.Write(t.Context(), "large", bytes.NewReader(content[:size]), func() int64 { return expected }, func(stored io.Reader) error {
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
		if err := b.Write(t.Context(), "half", from, func() int64 { return 0 }, nil); !errors.Is(err, problem) {
			t.Errorf("got %v", err)
		}
		if err := b.Write(t.Context(), "half", strings.NewReader("text"), nil, func(io.Reader) error { return problem }); !errors.Is(err, problem) {
			t.Errorf("got %v", err)
		}
		if files, err := b.List(t.Context(), "half"); err != nil || len(files) > 0 {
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
		if err := b.Remove(t.Context(), File{Name: "nightly"}); err != nil {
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
			_, err := connect3(t, endpoint, c.bucket, c.region, c.password).List(t.Context(), "")
			if err == nil || !IsFinal(err) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v", err)
			}
		})
	}
	t.Run("wrong clock", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { // the time is midnight of 2000-01-01
			b := connect3(t, endpoint, "backups", s3Region, s3Password)
			defer b.Close()
			_, err := b.List(t.Context(), "")
			if err == nil || !IsFinal(err) || !strings.Contains(err.Error(), "the clocks of this manager and of") {
				t.Errorf("got %v", err)
			}
		})
	})
}

type readError struct{ error }

// Read implements io.Reader.
func (r readError) Read([]byte) (int, error) { return 0, r.error }
