// Package s3test starts an S3 server for the tests of the packages in internal/manager/backup.
package s3test

import (
	"bytes"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// The settings of the server.
const (
	User     = "warren"
	Password = "not/a+secret"
	Region   = "eu-test-1"
)

// Start starts a real S3 server (https://github.com/versity/versitygw) on loopback, with the
// bucket `backups`. It returns the server's URL, and a client.
func Start(t *testing.T) (string, *minio.Core) {
	t.Helper()
	// This builds the server if Go's build cache does not have it.
	build := exec.CommandContext(t.Context(), "go", "tool", "-n", "s3server")
	build.Dir = filepath.Join("..", "scheduled", "testdata", "s3server")
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // uses the packages that are compiled already
	var problem bytes.Buffer
	build.Stderr = &problem
	// The tests of another package could not start the binary while it is being written again.
	lock, err := os.Open(build.Dir)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	program, err := build.Output()
	if err != nil {
		t.Fatalf("build the S3 server: %v\n%s", err, problem.Bytes())
	}
	// Other tests use 127.0.0.1, so they cannot take the port before the server does.
	free, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.2:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := free.Addr().String()
	if err := free.Close(); err != nil {
		t.Fatal(err)
	}
	var output bytes.Buffer
	server := exec.CommandContext(t.Context(), strings.TrimSpace(string(program)), addr, Region, User, Password, t.TempDir(), t.TempDir(), t.TempDir())
	server.Stdout, server.Stderr = &output, &output
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Wait() }()
	t.Cleanup(func() {
		_ = server.Process.Kill()
		<-ended //nolint:errcheck // the error is the signal
	})
	for {
		c, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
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
	client, err := minio.NewCore(addr, &minio.Options{Creds: credentials.NewStaticV4(User, Password, ""), Region: Region})
	if err != nil {
		t.Fatal(err)
	}
	if err := client.MakeBucket(t.Context(), "backups", minio.MakeBucketOptions{Region: Region}); err != nil {
		t.Fatal(err)
	}
	return "http://" + addr, client
}
