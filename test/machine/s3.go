//go:build linux

package machine

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// These are the settings of a lab's S3 server. Its region is us-east-1, and its bucket is "backups".
const (
	S3Endpoint = "http://" + s3Address
	S3User     = "warren"
	S3Password = "not-a-secret"
	// S3Credentials is the content of a file for --s3-credentials-file.
	S3Credentials = "[default]\naws_access_key_id = " + S3User + "\naws_secret_access_key = " + S3Password + "\n"

	s3Address = "10.77.0.1:9100"
	s3Module  = "internal/manager/backup/scheduled/testdata/s3server"
)

// Bucket returns the folder of the host in which the lab's S3 server keeps its objects, as files.
func (l *Lab) Bucket() string { return filepath.Join(l.dir, "s3-buckets", "backups") }

// StartS3 starts a real S3 server in the lab's network, which runs until the lab is closed. checkout
// is the top folder of Warren's source. The server is compiled if Go's build cache does not have it.
func (l *Lab) StartS3(ctx context.Context, checkout string) error {
	var output bytes.Buffer
	build := exec.CommandContext(ctx, "go", "-C", filepath.Join(checkout, s3Module), "tool", "-n", "s3server")
	build.Env, build.Stderr = append(os.Environ(), "CGO_ENABLED=0"), &output
	binary, err := build.Output()
	if err != nil {
		return fmt.Errorf("compile the S3 server: %w: %s", err, &output)
	}
	metadata, versions := filepath.Join(l.dir, "s3-metadata"), filepath.Join(l.dir, "s3-versions")
	for _, dir := range []string{l.Bucket(), metadata, versions} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
	}
	cgroups, err := createCgroups(l.id, "s3-server") // Close kills the processes in all cgroups of the lab
	if err != nil {
		return err
	}
	server := hostCommand(ctx, cgroups, []string{
		"nsenter", "--net=" + l.network, strings.TrimSpace(string(binary)),
		s3Address, "us-east-1", S3User, S3Password, metadata, filepath.Dir(l.Bucket()), versions,
	})
	server.Stderr = &output
	if err := l.launcher.run(server.Start); err != nil {
		return fmt.Errorf("start the S3 server: %w", err)
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Wait() }()
	for {
		if conn, err := dialIn(ctx, l.network, "tcp", s3Address); err == nil {
			return conn.Close()
		}
		select {
		case err := <-ended:
			return fmt.Errorf("the S3 server has ended: %w: %s", err, &output)
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
	}
}
