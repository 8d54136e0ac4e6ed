package volumes

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// using returns the assignment of a task that mounts a volume at /data.
func using(v *warrenv1.Volume) *warrenv1.Assignment {
	return &warrenv1.Assignment{
		Spec: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Mounts: []*warrenv1.Mount{
			{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"},
		}}},
		Volumes: map[string]*warrenv1.Volume{"data": v},
	}
}

func remove(t *testing.T, s *Store, task string) {
	t.Helper()
	if err := s.Remove(task); err != nil {
		t.Error(err)
	}
	s.background.Wait()
}

func TestVolumeInUseIsDeletedAfterItsLastTask(t *testing.T) {
	s := open(t, t.TempDir())
	createNamed(t, s, volume("v1", "a"), "")
	createNamed(t, s, volume("v2", "b"), "")
	s.Use("t1", using(volume("v1", "a")))
	s.Use("t2", using(volume("v1", "a")))
	<-s.Changed()
	s.Delete([]string{"v1", "v2", "unknown"})
	s.background.Wait()
	if got, want := names(s), "a=v1:gold"; got != want {
		t.Errorf("got volumes %s, want %s", got, want)
	}
	select {
	case <-s.Changed():
	default:
		t.Error("the deletion was not announced")
	}
	remove(t, s, "t1")
	if _, ok := s.Named("v1"); !ok {
		t.Error("the volume was deleted while a task used it")
	}
	remove(t, s, "t2")
	if got := names(s); got != "" {
		t.Errorf("got volumes %s after their last task, want none", got)
	}
}

func TestMissingVolumeIsNotCreatedAgain(t *testing.T) {
	s := open(t, t.TempDir())
	a := using(volume("v1", "a"))
	a.StoredVolumes = []string{"v1"}
	s.Use("t1", a)
	if _, err := s.CreateNamed(volume("v1", "a"), note("empty")); !errors.Is(err, ErrMissing) {
		t.Errorf("got error %v, want ErrMissing", err)
	}
	if err := s.ReplaceNamed(volume("v1", "a"), note("restored")); err != nil {
		t.Error(err)
	}
	if got := noteIn(t, s, "v1"); got != "restored" {
		t.Errorf("the volume contains %q", got)
	}
}

// A manager may send the request to delete a volume twice. The second request must not delete the
// new volume of a task that was assigned after the first request.
func TestRepeatedDeletionKeepsVolumeOfNewTask(t *testing.T) {
	s := open(t, t.TempDir())
	s.mu.Lock()
	s.deleting["v1"] = true // as after Delete, before its goroutine runs
	s.mu.Unlock()
	a := using(volume("v1", "a"))
	a.Task = &warrenv1.Task{Desired: warrenv1.DesiredState_DESIRED_STATE_RUNNING}
	s.Use("t1", a)
	createNamed(t, s, volume("v1", "a"), "new")
	s.deleteUnused("v1")
	remove(t, s, "t1")
	if got := noteIn(t, s, "v1"); got != "new" {
		t.Errorf("the volume contains %q", got)
	}
}

// As in the test above, but the volume moves to this node after the first request.
func TestRepeatedDeletionKeepsMovedVolume(t *testing.T) {
	s := open(t, t.TempDir())
	s.mu.Lock()
	s.deleting["v1"] = true // as after Delete, before its goroutine runs
	s.mu.Unlock()
	if err := s.ReplaceNamed(volume("v1", "a"), note("moved")); err != nil {
		t.Fatal(err)
	}
	s.deleteUnused("v1")
	if got := noteIn(t, s, "v1"); got != "moved" {
		t.Errorf("the volume contains %q", got)
	}
}

func TestTaskRemovalKeepsNamedVolumes(t *testing.T) {
	s := open(t, t.TempDir())
	createNamed(t, s, volume("v1", "a"), "kept")
	create(t, s, "t1", "/data", "anonymous")
	s.Use("t1", using(volume("v1", "a")))
	remove(t, s, "t1")
	if got := noteIn(t, s, "v1"); got != "kept" {
		t.Errorf("the volume contains %q", got)
	}
}

func TestFillEmptyNamedVolume(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	data, err := s.CreateNamed(volume("v1", "a"), func(string) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	fill := func(text string) func(string) error {
		return func(dir string) error {
			return errors.Join(note(text)(dir), os.Mkdir(filepath.Join(dir, "folder"), 0o700), os.Chmod(dir, 0o770|os.ModeSticky))
		}
	}
	killed(func() {
		_ = s.FillNamed("v1", func(dir string) error { _ = fill("half")(dir); panic("killed") })
	})
	s = open(t, dir)
	for _, text := range []string{"first", "second"} {
		if err := s.FillNamed("v1", fill(text)); err != nil {
			t.Fatal(err)
		}
		if got := noteIn(t, s, "v1"); got != "first" {
			t.Errorf("the volume contains %q, want what it was filled with first", got)
		}
	}
	info, err := os.Stat(data)
	if err != nil || info.Mode().Perm() != 0o770 || info.Mode()&os.ModeSticky == 0 {
		t.Errorf("got mode %v, %v", info.Mode(), err)
	}

	// If an agent is killed while it moves the image's files into the volume, the remaining files
	// are in this folder beside the data.
	rest := filepath.Join(filepath.Dir(data), "image")
	if err := errors.Join(os.Mkdir(rest, 0o700), os.WriteFile(filepath.Join(rest, "rest"), nil, 0o600), note("older")(rest)); err != nil {
		t.Fatal(err)
	}
	s = open(t, dir)
	if _, err := os.Stat(filepath.Join(data, "rest")); err != nil {
		t.Errorf("the next agent has not moved the other files: %v", err)
	}
	if got := noteIn(t, s, "v1"); got != "first" {
		t.Errorf("the next agent has replaced a file: got %q", got)
	}
}

func TestMeasureVolumeSizes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, t.TempDir())
		dir := createNamed(t, s, volume("v1", "a"), "12345")
		if err := os.Link(filepath.Join(dir, "note"), filepath.Join(dir, "link")); err != nil {
			t.Fatal(err)
		}
		sizes := s.Sizes(t.Context(), []string{"unknown", "v1"})
		if len(sizes) != 1 || sizes[0].GetVolumeId() != "v1" || sizes[0].GetSizeBytes() != 5 || sizes[0].GetCounting() {
			t.Errorf("got %v, want 5 bytes", sizes)
		}

		createNamed(t, s, volume("v2", "b"), "12345")
		for range maxCounts {
			s.counting <- struct{}{} // other volumes are being counted
		}
		began := time.Now()
		sizes = s.Sizes(t.Context(), []string{"v1", "v2"})
		if took := time.Since(began); took != sizesWithin || len(sizes) != 2 ||
			sizes[0].GetCounting() || !sizes[1].GetCounting() {
			t.Errorf("got %v after %v, want the known size of v1, and that v2 is being counted", sizes, took)
		}
		for range maxCounts {
			<-s.counting
		}
		if sizes = s.Sizes(t.Context(), []string{"v2"}); sizes[0].GetSizeBytes() != 5 || sizes[0].GetCounting() {
			t.Errorf("got %v, want that the count has continued", sizes)
		}
	})
}
