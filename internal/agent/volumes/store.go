package volumes

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/agent/volumes/nodefolder"
)

// Store contains the volumes of a node: anonymous volumes, which belong to a task, and named volumes.
// It is safe for concurrent use with different tasks.
type Store struct {
	// MountDir is the folder where volumes with a file system of their own are mounted. It must
	// survive a restart of the agent, but not a reboot. Set it before the store is used.
	MountDir string
	Logger   *slog.Logger
	// Hidden are the folders of the node where the data of a volume must not be.
	Hidden []string
	Disks  nodefolder.Disks
	// Deleted, if set, is called after the deletion of a named volume. It must not block.
	Deleted func()

	tasks      string // has a folder for each task with anonymous volumes
	volumes    string // has a folder for each named volume
	unfinished string // has what is being filled or deleted

	changed       chan struct{}
	answerTimeout time.Duration
	removeAll     func(path string) error // os.RemoveAll, except in tests
	counting      chan struct{}           // limits how many volumes are counted at the same time
	background    sync.WaitGroup

	mu       sync.Mutex
	named    map[string]*named          // by id
	users    map[string]map[string]bool // by volume id: the tasks that use the volume
	released chan struct{}              // closed and replaced when a task uses its volumes no longer
	deleting map[string]bool            // volumes to delete when no task uses them
	expected map[string]bool            // volumes that the node has, according to the managers
	mounted  map[string]string          // by volume id: where it is mounted
	sizes    map[string]*count          // by volume id
}

// Open returns the store in a folder. It creates the folder if it is missing. No other store may
// use the folder at the same time.
func Open(dir string) (*Store, error) {
	s := &Store{
		tasks: filepath.Join(dir, "tasks"), volumes: filepath.Join(dir, "named"), unfinished: filepath.Join(dir, "unfinished"),
		MountDir: filepath.Join(dir, "mounted"), Logger: slog.Default(), Disks: nodefolder.Machine,
		changed: make(chan struct{}, 1), answerTimeout: answerTimeout, removeAll: os.RemoveAll, counting: make(chan struct{}, maxCounts),
		named: map[string]*named{}, users: map[string]map[string]bool{}, released: make(chan struct{}), deleting: map[string]bool{}, expected: map[string]bool{}, mounted: map[string]string{}, sizes: map[string]*count{},
	}
	err := removeLeftovers(dir, s.unfinished)
	for _, folder := range []string{s.tasks, s.volumes, s.unfinished} {
		if err == nil {
			// The folder is closed to other users of the machine, because volumes may contain
			// secrets and setuid programs.
			err = os.MkdirAll(folder, 0o700)
		}
	}
	if err == nil {
		err = s.findNamed()
	}
	if err != nil {
		return nil, fmt.Errorf("open the folder of volumes: %w", err)
	}
	return s, nil
}

// removeLeftovers removes the folder `unfinished`, in which a killed agent may have left volumes
// that were being filled or deleted. They may be large, so they are deleted in the background.
func removeLeftovers(dir, unfinished string) error {
	const prefix = "leftovers-"
	if err := os.Rename(unfinished, filepath.Join(dir, prefix+rand.Text())); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	leftovers, err := filepath.Glob(filepath.Join(dir, prefix+"*"))
	if err != nil {
		return err
	}
	go func() {
		for _, path := range leftovers {
			_ = os.RemoveAll(path) // the next agent tries again
		}
	}()
	return nil
}

// Dir returns the folder that contains the anonymous volumes of all tasks, and nothing else.
func (s *Store) Dir() string { return s.tasks }

// NamedDir returns the folder that contains the named volumes, and nothing else.
func (s *Store) NamedDir() string { return s.volumes }

// Create returns the node's folder for an anonymous volume of a task. The parameter `target` is the
// path of the volume in the task's containers. If the volume does not exist yet, Create calls
// `fill` with the path of an empty folder, which becomes the volume when `fill` returns.
func (s *Store) Create(task, target string, fill func(dir string) error) (string, error) {
	path, err := s.path(task)
	if err != nil {
		return "", err
	}
	path = filepath.Join(path, folderName(target))
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return path, err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(s.unfinished, task+"-")
	if err != nil {
		return "", err
	}
	if err = fill(dir); err == nil {
		err = os.Rename(dir, path)
	}
	if err != nil {
		return "", errors.Join(err, os.RemoveAll(dir))
	}
	return path, nil
}

// Remove removes the anonymous volumes of a task, after its containers were removed. It also ends the
// task's use of named volumes.
func (s *Store) Remove(task string) error {
	path, err := s.path(task)
	if err == nil {
		err = errors.Join(os.RemoveAll(path), s.removeSubpaths(task))
		s.release(task)
	}
	if err != nil {
		return fmt.Errorf("remove the volumes of task %s: %w", task, err)
	}
	return nil
}

// List returns the ids of the tasks that have anonymous volumes or mounts of Subpath.
func (s *Store) List() ([]string, error) {
	entries, err := os.ReadDir(s.tasks)
	if err != nil {
		return nil, fmt.Errorf("list volumes: %w", err)
	}
	subpaths, err := os.ReadDir(filepath.Join(s.MountDir, subpathsFolder))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list volumes: %w", err)
	}
	entries = append(entries, subpaths...)
	tasks := make([]string, len(entries))
	for i, entry := range entries {
		tasks[i] = entry.Name()
	}
	slices.Sort(tasks)
	return slices.Compact(tasks), nil
}

// path returns the folder with a task's volumes.
func (s *Store) path(task string) (string, error) {
	if !validName(task) {
		return "", fmt.Errorf("%q cannot be a task's id", task)
	}
	return filepath.Join(s.tasks, task), nil
}

// validName reports whether an id can be the name of a folder, or a part of it.
func validName(id string) bool {
	return filepath.IsLocal(id) && !strings.ContainsRune(id, filepath.Separator) && id != "."
}

// longestName is the longest name of a file, in bytes.
const longestName = 255

// folderName returns the name of an anonymous volume's folder: its path in the container, so that
// administrators recognize it, or a hash of a path that is too long for a file's name.
func folderName(target string) string {
	name := url.PathEscape(target)
	if len(name) > longestName {
		hash := sha256.Sum256([]byte(target))
		return hex.EncodeToString(hash[:])
	}
	return name
}
