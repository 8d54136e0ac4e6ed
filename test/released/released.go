package released

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"embed"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

//go:embed data
var data embed.FS

//go:embed commits.txt
var commits string

// Last returns the number and the commit of the last release.
func Last() (number, commit string) {
	words := strings.Fields(commits)
	return words[len(words)-2], words[len(words)-1]
}

// Release describes the data that one released version wrote on the machine m1, which ran a manager and
// an agent.
type Release struct {
	Name string // of the folder in data
	// Time is a moment shortly after the data was written, at which its certificates were valid.
	Time              time.Time
	ManagerID, NodeID string
	// Services and Tasks are the numbers of these objects in the state.
	Services, Tasks int
}

// The releases 0.1.0 to 0.4.0.
var (
	First  = Release{"first", time.Date(2026, 12, 19, 5, 0, 0, 0, time.UTC), "uxsbcn2q327ljufx", "ge3xfijapm3hi3je", 7, 26}
	Second = Release{"second", time.Date(2026, 12, 22, 1, 0, 0, 0, time.UTC), "ynzz6f7v4gr75kep", "rfomj3r3av3u4bfm", 8, 18}
	Third  = Release{"third", time.Date(2026, 12, 26, 8, 0, 0, 0, time.UTC), "umljmfptxwef5scl", "wbidmd6fg5yy7vc4", 9, 19}
	Fourth = Release{"fourth", time.Date(2026, 12, 28, 9, 0, 0, 0, time.UTC), "sirpan7y5x3khqkc", "wagtglu7cok457p4", 14, 29}
)

// ManagerAddr is the address of the manager in all releases' data.
const ManagerAddr = "10.77.0.11:7420"

// ForEach runs a test with the data of each released version.
func ForEach(t *testing.T, test func(*testing.T, Release)) {
	t.Helper()
	for _, r := range []Release{First, Second, Third, Fourth} {
		t.Run(r.Name, func(t *testing.T) { test(t, r) })
	}
}

// Since reports whether r is this release or a later one.
func (r Release) Since(other Release) bool { return !r.Time.Before(other.Time) }

// Backup returns the backup file.
func (r Release) Backup(t testing.TB) []byte {
	t.Helper()
	return r.read(t, "backup.warren")
}

// VolumeBackups returns two encrypted backups of one volume, and their passphrase. `warrenctl volume
// backup` has written the first one, and a schedule the second one.
func (r Release) VolumeBackups(t testing.TB) (byCommand, bySchedule []byte, passphrase string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(r.unpack(t), "warren/backups/*"))
	if err != nil || len(files) != 1 {
		t.Fatalf("got the backups %q and the error %v, want one backup", files, err)
	}
	if bySchedule, err = os.ReadFile(files[0]); err != nil {
		t.Fatal(err)
	}
	return r.read(t, "notes.tar.zst.age"), bySchedule, string(r.read(t, "passphrase"))
}

// ManagerDir returns a copy of the manager's data folder. The test may change this copy.
func (r Release) ManagerDir(t testing.TB) string {
	t.Helper()
	return filepath.Join(r.unpack(t), "warren/manager")
}

// AgentDir returns a copy of the agent's data folder. The test may change this copy.
func (r Release) AgentDir(t testing.TB) string {
	t.Helper()
	return filepath.Join(r.unpack(t), "warren/agent")
}

// Object is an object in the cluster's state. It has the same methods as state.Object.
type Object interface {
	proto.Message
	GetMeta() *warrenv1.Meta
}

// Objects returns the objects that were in the state of the released cluster. It reads them from the
// output of warrenctl.
func (r Release) Objects(t testing.TB) []Object {
	t.Helper()
	objects := slices.Concat(
		printed[*warrenv1.Cluster](t, r, "cluster-info.json", "cluster"),
		printed[*warrenv1.Node](t, r, "node-ls.json", "node"),
		printed[*warrenv1.Service](t, r, "service-ls.json", "service"),
		printed[*warrenv1.Network](t, r, "network-ls.json", "network"),
		printed[*warrenv1.User](t, r, "user-ls.json", ""),
	)
	if r == First {
		return append(objects, printed[*warrenv1.Revision](t, r, "service-history-shop.json", "revision")...)
	}
	if r.Since(Third) {
		objects = append(objects, printed[*warrenv1.Image](t, r, "image-ls.json", "image")...)
	}
	if r.Since(Fourth) {
		objects = slices.Concat(objects,
			printed[*warrenv1.FloatingAddress](t, r, "address-ls.json", "address"),
			printed[*warrenv1.Revision](t, r, "service-history-wiki_app.json", "revision"),
			printed[*warrenv1.StackDeploy](t, r, "stack-history-wiki.json", ""),
		)
	}
	return slices.Concat(objects,
		printed[*warrenv1.Revision](t, r, "service-history-web.json", "revision"),
		printed[*warrenv1.Service](t, r, "job-ls.json", "service"),
		printed[*warrenv1.Schedule](t, r, "schedule-ls.json", ""),
		printed[*warrenv1.Secret](t, r, "secret-ls.json", "secret"),
		printed[*warrenv1.Secret](t, r, "config-ls.json", "secret"),
		printed[*warrenv1.Stack](t, r, "stack-ls.json", "stack"),
		printed[*warrenv1.StackDeploy](t, r, "stack-history-shop.json", ""),
		printed[*warrenv1.Volume](t, r, "volume-ls.json", "volume"),
	)
}

// printed reads a file with a JSON list, and returns the objects in this list. If field is not
// empty, the object is in this field of each list element.
func printed[T Object](t testing.TB, r Release, file, field string) []Object {
	t.Helper()
	var elements []json.RawMessage
	if err := json.Unmarshal(r.read(t, file), &elements); err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	objects := make([]Object, len(elements))
	for i, text := range elements {
		if field != "" {
			var fields map[string]json.RawMessage
			if err := json.Unmarshal(text, &fields); err != nil {
				t.Fatalf("%s: %v", file, err)
			}
			text = fields[field]
		}
		var none T
		objects[i] = none.ProtoReflect().New().Interface().(T)
		if err := protojson.Unmarshal(text, objects[i]); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
	}
	return objects
}

func (r Release) read(t testing.TB, file string) []byte {
	t.Helper()
	content, err := data.ReadFile("data/" + r.Name + "/" + file)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func (r Release) unpack(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	unzipped, err := gzip.NewReader(bytes.NewReader(r.read(t, "m1-var-lib-warren.tar.gz")))
	if err != nil {
		t.Fatal(err)
	}
	for archive := tar.NewReader(unzipped); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, header.Name)
		if header.Typeflag == tar.TypeDir {
			err = os.MkdirAll(path, 0o700)
		} else {
			var content []byte
			if content, err = io.ReadAll(archive); err == nil {
				err = os.WriteFile(path, content, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
