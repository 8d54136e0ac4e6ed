package limits_test

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/cuemby/warren/internal/agent/images/pull"
	"github.com/cuemby/warren/internal/agent/tasks/secrets"
	"github.com/cuemby/warren/internal/agent/volumes/archive"
	"github.com/cuemby/warren/internal/archives/filecopy"
	"github.com/cuemby/warren/internal/archives/filetree"
	"github.com/cuemby/warren/internal/model/logfilter"
	"github.com/cuemby/warren/internal/registry/registryhosts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/memorycap"
)

// startTask writes the files of a task that has the config "large" of 1 MB, and `uses` files from a
// template.
func startTask(t *testing.T, template string, uses int, logOptions map[string]string) error {
	container := &warrenv1.ContainerSpec{}
	use := func(name, target string) {
		container.Secrets = append(container.Secrets, &warrenv1.SecretUse{
			Kind: warrenv1.SecretKind_SECRET_KIND_CONFIG, Name: name, Target: target, Version: 1,
			Uid: uint32(os.Getuid()), Gid: uint32(os.Getgid()),
		})
	}
	use("large", "/large")
	for i := range uses {
		use("template", fmt.Sprint("/", i))
	}
	a := &warrenv1.Assignment{
		Task: &warrenv1.Task{Meta: &warrenv1.Meta{Id: "t1"}},
		Spec: &warrenv1.TaskSpec{Container: container, Log: &warrenv1.LogOptions{Options: logOptions}},
	}
	store := secrets.New(secrets.Options{Dir: t.TempDir(), NodeID: func() string { return "n1" }, OnDisk: true})
	store.Receive(&warrenv1.SecretValues{Values: []*warrenv1.SecretValue{
		{Id: "config/large", Version: 1, Value: make([]byte, 1_000_000)},
		{Id: "config/template", Version: 1, Value: []byte(template), Template: true},
	}})
	_, err := store.Write(t.Context(), a, func(waits string) { t.Fatal(waits) })
	return err
}

// folders returns an archive of 1,000 folders with 1 MB of metadata each.
func folders(t *testing.T) io.Reader {
	from, to := io.Pipe()
	t.Cleanup(func() { from.Close() })
	go func() {
		w, records := tar.NewWriter(to), map[string]string{"comment": strings.Repeat("x", 1_000_000)}
		for i := range 1000 {
			w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: strconv.Itoa(i), Mode: 0o700, PAXRecords: records, Uid: os.Getuid(), Gid: os.Getgid()})
		}
		to.CloseWithError(w.Close())
	}()
	return from
}

// largeWindow is a frame of zstd that demands a window of 256 MiB for one byte (RFC 8878, section 3.1.1).
var largeWindow = []byte{0x28, 0xb5, 0x2f, 0xfd, 0, 18 << 3, 1<<3 | 1, 0, 0, 'x'}

// Version 0.3.0 has stored such services. Their tasks start, and the agent needs little memory for them.
func TestStoredTemplatesAboveNewerLimits(t *testing.T) {
	for name, c := range map[string]struct {
		template string
		uses     int
	}{
		"variables": {strings.Repeat(`{{$a := config "large"}}`, 1000), 1},
		"branches":  {strings.Repeat("{{if 1}}x{{end}}", 10_001), 1},
		"sum":       {strings.Repeat(`{{config "large"}}`, 4), 60},
	} {
		t.Run(name, func(t *testing.T) {
			memorycap.Run(t, memoryCap, func(t *testing.T) {
				if err := startTask(t, c.template, c.uses, nil); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestInputOfAgent(t *testing.T) {
	const large = `{{config "large"}}`
	refuseAll(t, []input{
		{"result of a template", "the limit is 4 MiB", func(t *testing.T) error { return startTask(t, strings.Repeat(large, 1000), 1, nil) }},
		{"variables of a template", "the limit is 32 MiB", func(t *testing.T) error {
			return startTask(t, strings.Repeat(`{{$a := print (config "large")}}`, 1000), 1, nil)
		}},
		{"configs in log options", "the limit is 4 MiB", func(t *testing.T) error {
			return startTask(t, "", 0, map[string]string{"splunk-token": strings.Repeat(large, 900)})
		}},
		{"pattern for logs", "the limit is 20,000 characters", func(*testing.T) error {
			_, err := logfilter.New(&warrenv1.LogSelection{Grep: "(" + strings.Repeat("x", 200) + "){1000}"})
			return err
		}},
		{"folders of a restored volume", "the limit is 32 MiB", func(t *testing.T) error {
			_, err := archive.Extract(t.Context(), t.TempDir(), folders(t), false)
			return err
		}},
		{"window of a restored volume", "the limit is 128 MiB", func(t *testing.T) error {
			_, err := archive.Extract(t.Context(), t.TempDir(), bytes.NewReader(largeWindow), false)
			return err
		}},
		{"window of a stack's files", "window size exceeded", func(t *testing.T) error {
			return filetree.Unpack(t.Context(), &warrenv1.PackedFiles{Archive: largeWindow, Count: 1}, nil, t.TempDir())
		}},
		{"endless header of a stack's files", "decrypt it", func(t *testing.T) error {
			packed := &warrenv1.PackedFiles{BlobDigest: "sha256:0", Key: must(age.GenerateX25519Identity()).String()}
			return filetree.Unpack(t.Context(), packed, io.MultiReader(strings.NewReader("age-encryption.org/v1\n"), must(os.Open("/dev/zero"))), t.TempDir())
		}},
		{"folders of a copy", "the limit is 32 MiB", func(t *testing.T) error {
			to := must(filecopy.FindDestination(filecopy.Local, t.TempDir()))
			defer to.Close()
			_, err := filecopy.Receive(t.Context(), folders(t), to, filecopy.Options{})
			return err
		}},
		{"endless token of a registry", "the limit is 1 MiB", func(t *testing.T) error {
			host := serve(t, func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/token" {
					writeEndlessly(w, `{"token": "`)
					return
				}
				w.Header().Set("Www-Authenticate", `Bearer realm="http://`+r.Host+`/token",service="test"`)
				w.WriteHeader(http.StatusUnauthorized)
			})
			client := pull.New(registryhosts.Access{Insecure: must(registryhosts.ParseInsecure([]string{host}))}, nil)
			ctx, transfer := client.Begin(t.Context(), nil, func() time.Duration { return time.Hour }, func(string) {})
			defer transfer.End()
			_, _, err := transfer.Resolver(ctx).Resolve(ctx, host+"/app:1")
			return err
		}},
	})
}
