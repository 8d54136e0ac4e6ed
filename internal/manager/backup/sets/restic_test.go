package sets

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/backup/targets/s3test"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/restictest"
)

func TestReadBackupWithAndWithoutWarren(t *testing.T) {
	t.Parallel()
	to, dir := t.TempDir(), t.TempDir()
	f := newFixture(t, "a", schedule("hourly", to))
	writeFile(dir+`/data/a:b/"7".png`, "image")
	os.Symlink("/etc/hostname", dir+"/data/a:b/link")
	// An earlier leader has failed while it created the repository.
	f.begin().Close()
	repository := filepath.Join(to, f.nameOf("shop", "hourly"), repositoriesDir, "shop_db")
	writeFile(repository+"/keys/"+strings.Repeat("0", 64), `{"username": "warren-node"}`)
	b := must(f.backUp(newNode(t), dir))

	plain := exec.Command(restictest.Binary(t), "--no-cache", "-r", repository, "dump", "latest", `/data/a:b/"7".png`)
	plain.Env = []string{"RESTIC_PASSWORD=" + passphrase}
	if got, err := plain.CombinedOutput(); err != nil || string(got) != "image" {
		t.Errorf("restic alone: got %q, %v", got, err)
	}
	for name, want := range map[string]map[string]string{
		`a:b/"7".png`: {`"7".png`: "image"},
		"../a:b/link": {"link": "/etc/hostname"},
		"":            {"data/": "", "data/a:b/": "", `data/a:b/"7".png`: "image", "data/a:b/link": "/etc/hostname"},
	} {
		if got, err := f.copied(name); err != nil || !maps.Equal(got, want) {
			t.Errorf("%q: got %v, %v", name, got, err)
		}
	}
	_, err := f.copied("a:b/8.png")
	wantError(t, err, "has no file or folder a:b/8.png")
	_, err = f.copied("missing/8.png")
	wantError(t, err, "has no file or folder missing/8.png")

	w := f.begin()
	defer w.Close()
	if parent := must(w.Repository(t.Context(), "shop_db")).GetSnapshot(); parent != b.GetParts()[0].GetSnapshot() {
		t.Errorf("the parent is %q", parent)
	}
	_, err = w.Commit(t.Context(), record(time.Now(), b.GetParts()...))
	wantError(t, err, "has not stored the snapshot")
	os.Remove(repository + "/config")
	_, err = w.Repository(t.Context(), "shop_db")
	wantError(t, err, "lacks the file config")
}

// faultyS3 returns a schedule for a real S3 server, and a function that makes a handler answer the
// requests with a method and a part of the path.
func faultyS3(t *testing.T) (*warrenv1.ScheduleSpec, func(method, part string, h http.HandlerFunc)) {
	endpoint, _ := s3test.Start(t)
	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(endpoint)))
	var handler atomic.Value
	divert := func(method, part string, h http.HandlerFunc) {
		handler.Store(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == method && strings.Contains(r.URL.Path, part) {
				h(w, r)
			} else {
				proxy.ServeHTTP(w, r)
			}
		}))
	}
	divert("", "", nil)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler.Load().(http.HandlerFunc)(w, r) }))
	t.Cleanup(front.Close)
	spec := schedule("hourly", "s3://backups/shop")
	spec.GetStackBackup().Backup.S3 = &warrenv1.S3Settings{Endpoint: front.URL, Region: s3test.Region, CredentialsSecret: "s3"}
	return spec, divert
}

func deny(w http.ResponseWriter, _ *http.Request) {
	http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
}

func TestBackupsAndPrunesAfterFailures(t *testing.T) {
	t.Parallel()
	spec, divert := faultyS3(t)
	f, dir := newFixture(t, "a", spec), t.TempDir()
	save := func(n *node, text string) error {
		writeFile(dir+"/data/note", text)
		_, err := f.backUp(n, dir)
		return err
	}
	must(0, save(newNode(t), "first"))

	divert(http.MethodPut, "/data/", deny)
	err := save(newNode(t), "refused")
	wantError(t, err, "denies access to bucket backups")
	if !targets.IsFinal(err) {
		t.Error("the backup would be repeated")
	}

	dying := newNode(t)
	divert(http.MethodPut, "/index/", func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		dying.Close()
		<-r.Context().Done() // an answer would confirm a file that was not stored
	})
	wantError(t, save(dying, "the node dies with its lock"), relay.ErrLost.Error())

	hold := func(method, part string) <-chan struct{} {
		reached, signal := context.WithCancel(t.Context())
		divert(method, part, func(_ http.ResponseWriter, r *http.Request) {
			signal()
			<-r.Context().Done()
		})
		return reached.Done()
	}
	reached := hold(http.MethodDelete, "/index/")
	must(0, save(newNode(t), "the leader dies in the prune"))
	<-reached
	soon, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if _, err := f.Begin(soon, spec); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("a backup has not waited for the prune: %v", err)
	}
	f.stop()

	divert("", "", nil)
	f = newFixture(t, "a", spec)
	must(0, save(newNode(t), "last"))
	w := f.begin()
	for dir, want := range map[string]int{snapshotsDir: 1, dataDir: 2, locksDir: 0} {
		if got := must(w.tree.List(t.Context(), w.path(repositoriesDir, "shop_db", dir), true)); len(got) != want {
			t.Errorf("%s contains %v, and the prune has ended with %v", dir, got, w.upkeep.failure)
		}
	}

	// A reader interrupts a prune that would never end.
	reached = hold(http.MethodGet, "/index/")
	w.full.Store(true)
	w.Close()
	<-reached
	divert("", "", nil)
	if got, err := f.copied("note"); err != nil || got["note"] != "last" || w.upkeep.failure != nil {
		t.Errorf("got %v, %v, %v", got, err, w.upkeep.failure)
	}
}

func TestProbeOfBucket(t *testing.T) {
	spec, divert := faultyS3(t)
	f, to := newFixture(t, "a", spec), spec.GetStackBackup().GetBackup()
	f.save(time.Now(), "one")
	probe := func(passphrase, credentials string) ([]string, error) {
		return f.Probe(t.Context(), &warrenv1.TestBackupTargetRequest{Stack: "shop", Schedule: "hourly", Target: &warrenv1.BackupSource{
			To: to.GetTo(), S3: to.GetS3(), Passphrase: passphrase, S3Credentials: credentials,
		}})
	}
	if warnings := must(probe(passphrase, "")); warnings != nil {
		t.Error(warnings)
	}
	_, err := probe("other", "")
	wantError(t, err, "the passphrase is wrong")
	_, err = probe(passphrase, s3test.User+":wrong")
	wantError(t, err, "check the secret access key")
	divert(http.MethodDelete, "", deny)
	if warnings := must(probe(passphrase, "")); len(warnings) != 1 {
		t.Errorf("credentials that cannot delete: got %v", warnings)
	}

	// The failure of a prune is in the note of the next backup.
	divert(http.MethodDelete, "/content/", deny)
	f.save(time.Now(), "two")
	if _, note := f.save(time.Now(), "three"); !strings.Contains(note, "denies access") {
		t.Errorf("the note is %q", note)
	}
}
