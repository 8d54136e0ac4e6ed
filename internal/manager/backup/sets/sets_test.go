package sets

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestSchedulesAndClustersShareTarget(t *testing.T) {
	to := t.TempDir()
	all := []*fixture{newFixture(t, "a", schedule("x", to)), newFixture(t, "a", schedule("y", to)), newFixture(t, "b", schedule("x", to))}
	var last *warrenv1.StackBackup
	for round := range 3 {
		for i, f := range all {
			last, _ = f.save(time.Now(), fmt.Sprint(i, round))
		}
	}
	for i, f := range all {
		if got := must(f.content(nil)); got != fmt.Sprint(i, 2) {
			t.Errorf("schedule %d has %q", i, got)
		}
	}
	if n := count(to, "*/*/*.age"); n != 2*len(all) {
		t.Errorf("the sets have %d records and contents", n)
	}
	from := func(to string) *warrenv1.BackupSource { return &warrenv1.BackupSource{To: to, Passphrase: passphrase} }
	_, err := all[0].content(&warrenv1.BackupChoice{From: from(to)})
	wantError(t, err, last.GetLocation())
	for _, choice := range []*warrenv1.BackupChoice{{From: from(to), Id: last.GetId()}, {From: from(last.GetLocation() + "/")}} {
		if got := must(all[0].content(choice)); got != "2 2" {
			t.Errorf("%v has %q", choice, got)
		}
	}
}

func TestChooseAndListBackups(t *testing.T) {
	f, now := newFixture(t, "a", keepingAll(schedule("x", t.TempDir()))), time.Now()
	_, err := f.content(nil)
	wantError(t, err, "has no backup yet")
	var want []string
	for _, hours := range []int{-3, -2, -1, 9000} {
		b, _ := f.save(now.Add(time.Duration(hours)*time.Hour), strconv.Itoa(hours))
		want = slices.Insert(want, 0, b.GetId())
	}
	var listed []string
	for req := (&warrenv1.ListStackBackupsRequest{Stack: "shop", PageSize: 3}); listed == nil || req.GetPageToken() != ""; {
		page := must(f.List(t.Context(), req))
		for _, b := range page.GetBackups() {
			listed = append(listed, b.GetId())
		}
		req.PageToken = page.GetNextPageToken()
	}
	if !slices.Equal(listed, want) {
		t.Errorf("got %v, want %v", listed, want)
	}
	w, undo := f.begin(), record(now)
	undo.BeforeRestore, undo.Content = true, must(w.PutContent(t.Context(), []byte("undo")))
	must(w.Commit(t.Context(), undo))
	w.Close()
	ago := func(d time.Duration) *warrenv1.BackupChoice {
		return &warrenv1.BackupChoice{At: timestamppb.New(now.Add(-d))}
	}
	for want, choice := range map[string]*warrenv1.BackupChoice{
		"-1": nil, "-2": ago(2 * time.Hour), "-3": ago(2*time.Hour + 1), "undo": {Id: undo.GetId()},
	} {
		if got := must(f.content(choice)); got != want {
			t.Errorf("%v: got %s, want %s", choice, got, want)
		}
	}
	_, err = f.content(ago(4 * time.Hour))
	wantError(t, err, "choose a time from "+texts.Time(now.Add(-3*time.Hour)))
}

func TestKeyOfSet(t *testing.T) {
	f := newFixture(t, "a", schedule("x", t.TempDir()))
	b, _ := f.save(time.Now(), "one")
	f.passphrases = [2]string{passphrase, "new"}
	_, err := f.Begin(t.Context(), f.spec)
	wantError(t, err, "the passphrase is wrong")
	clear(f.keys)
	must(f.content(nil))

	// Files without their key get no new key.
	for _, lost := range []string{keyFile, recordsDir} {
		os.RemoveAll(filepath.Join(b.GetLocation(), lost))
		_, err = f.Begin(t.Context(), f.spec)
		wantError(t, err, "put it back")
	}
	os.RemoveAll(b.GetLocation())
	w := f.begin()
	defer w.Close()
	os.RemoveAll(b.GetLocation())
	f.save(time.Now(), "one")
	_, err = w.Commit(t.Context(), record(time.Now()))
	wantError(t, err, "was deleted or replaced")
	must(f.content(nil))
}

func TestNothingDeletedOnDoubt(t *testing.T) {
	for name, doubt := range map[string]func(f *fixture, records string){
		"none":              nil,
		"unreadable record": func(_ *fixture, records string) { writeFile(records+"/x.age", "damaged") },
		"empty list":        func(_ *fixture, records string) { os.RemoveAll(records) },
		"deposed leader":    func(f *fixture, _ string) { f.deposed.Store(true) },
		"open backup":       func(f *fixture, _ string) { must(f.Choose(f.t.Context(), "shop", nil)) },
		"running backup":    func(f *fixture, _ string) { f.begin() },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, "a", schedule("x", t.TempDir()))
			b, _ := f.save(time.Now(), "old")
			writeFile(b.GetLocation()+"/repositories/gone/data/00/"+strings.Repeat("0", 64), "pack")
			writeFile(b.GetLocation()+"/content/.half.age.123", "incomplete")
			w, want := f.begin(), 0
			must(w.Commit(t.Context(), record(time.Now())))
			if doubt != nil {
				doubt(f, b.GetLocation()+"/"+recordsDir)
				want = 3
			}
			w.Close()
			f.background.Wait()
			if got := count(b.GetLocation(), "[cr]*/*"); got != want {
				t.Errorf("%d files are left, want %d", got, want)
			}
		})
	}
}

func TestUnreadableRecordStopsOnlyRetention(t *testing.T) {
	f := newFixture(t, "a", schedule("x", t.TempDir()))
	b, _ := f.save(time.Now(), "old")
	writeFile(b.GetLocation()+"/backups/x.age", "damaged")
	_, note := f.save(time.Now(), "new")
	list := must(f.List(t.Context(), &warrenv1.ListStackBackupsRequest{Stack: "shop"}))
	if !strings.Contains(note, "x.age cannot be read") || len(list.GetBackups()) != 2 || len(list.GetWarnings()) != 1 {
		t.Errorf("got %q and %v", note, list)
	}
}

func TestBlobsAreVerifiedAndShared(t *testing.T) {
	f := newFixture(t, "a", schedule("x", t.TempDir()))
	data, w := make([]byte, 1<<20), f.begin()
	defer w.Close()
	digest := digestOf(data)
	put := func(data []byte) (string, error) {
		return w.PutBlob(t.Context(), digest, func(to io.Writer) error {
			_, err := to.Write(data)
			return err
		})
	}
	_, err := put(data[1:])
	wantError(t, err, "incomplete or damaged")
	must(put(data))
	saved := record(time.Now())
	saved.Blobs = map[string]string{digest: must(w.PutBlob(t.Context(), digest, nil))}
	must(w.Commit(t.Context(), saved))
	b := must(f.Choose(t.Context(), "shop", nil))
	defer b.Close()
	if !bytes.Equal(must(io.ReadAll(must(b.Blob(t.Context(), digest)))), data) {
		t.Error("the blob has changed")
	}
}

func TestOlderBackupDoesNotReplaceUnreadableOneUnasked(t *testing.T) {
	f := newFixture(t, "a", keepingAll(schedule("x", t.TempDir())))
	old, _ := f.save(time.Now().Add(-time.Hour), "old")
	b, _ := f.save(time.Now(), "new")
	stored := proto.CloneOf(f.o.Store.Snapshot().Schedule("x"))
	stored.Runs = []*warrenv1.ScheduleRun{{BackupId: b.GetId(), StartedAt: b.GetAt()}}
	statetest.Put(t, f.o.Store, stored)
	writeFile(b.GetLocation()+"/backups/"+b.GetId()+suffix, "damaged")
	_, err := f.content(nil)
	wantError(t, err, "--backup "+old.GetId())
	must(f.content(&warrenv1.BackupChoice{Id: old.GetId()}))
	must(f.content(&warrenv1.BackupChoice{At: old.GetAt()}))
}
