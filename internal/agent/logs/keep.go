package logs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// KeepRemoved is how long a node keeps the output of a removed service.
	KeepRemoved = 24 * time.Hour
	// DefaultKeptSize is how much output of tasks that do not exist any more a node keeps for each
	// service that sets no size, in bytes.
	DefaultKeptSize = 100_000_000
	// maxKept limits the number of removed services whose output is kept. Each run of a schedule is a
	// service.
	maxKept = 5000
	// minFileSize is the smallest size at which a file is closed so that it can be deleted, in bytes.
	minFileSize = 64 << 10
)

// service is the output of one service on this node. Its exported fields are stored in the file
// SERVICE-ID.json while `Kept` is not empty. The store's mutex guards all fields.
type service struct {
	ID    string `json:"id"`
	Name  string `json:"name"`
	Stack string `json:"stack,omitempty"`
	// Size is how much output of the service the node keeps, in bytes. 0 means that each task has its
	// own limit, and that DefaultKeptSize applies to the tasks that do not exist any more.
	Size int64 `json:"size,omitempty"`
	// Kept contains the tasks that do not exist any more: their names by their ids.
	Kept map[string]string `json:"kept"`
	// RemovedAt is when this node learned that the service was removed.
	RemovedAt time.Time `json:"removedAt,omitzero"`

	assigned map[string]string // the names of the existing tasks by their ids
	trimming bool
	inCopy   bool // the copy of a stack must leave nothing
}

// fileSize returns the size at which the existing tasks must start a new file, so that enough old
// files can be deleted. It returns 0 if the service has no size.
func (v *service) fileSize() int64 {
	const share = 4 // the current files of all tasks have at most this part of the service's size
	if v == nil || v.Size == 0 {
		return 0
	}
	return min(max(v.Size/share/int64(max(1, len(v.assigned))), minFileSize), DefaultMaxSize)
}

// Use records the service and the name of a task that exists. It reads nothing from the disk, because
// the agent calls it for all its tasks when it starts.
func (s *Store) Use(taskID, name string, a *warrenv1.Assignment) {
	id := a.GetTask().GetServiceId()
	if id == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.services[id]
	if v == nil {
		v = &service{ID: id, Kept: map[string]string{}, assigned: map[string]string{}}
		s.services[id] = v
	}
	v.Name, v.Stack, v.Size = a.GetTask().GetServiceName(), a.GetStack(), a.GetSpec().GetLog().GetServiceSizeBytes()
	v.assigned[taskID], v.inCopy = name, v.inCopy || a.GetInCopy()
	s.serviceOf[taskID] = v
	s.setFileSizes(v)
}

// setFileSizes passes the current file size of a service to its logs. The caller holds s.mu.
func (s *Store) setFileSizes(v *service) {
	for id := range v.assigned {
		if log := s.tasks[id]; log != nil {
			log.fileSize.Store(v.fileSize())
		}
	}
}

// Keep records that a task does not exist any more. Its output stays, and Read still returns it, until
// the service's size is exceeded, or until a day after the service was removed.
func (s *Store) Keep(taskID string) error {
	s.End(taskID)
	empty := len(s.files([]string{taskID})) == 0
	s.mu.Lock()
	v := s.serviceOf[taskID]
	if v == nil {
		s.mu.Unlock()
		return s.Remove(taskID)
	}
	empty = empty || v.inCopy
	if !empty {
		v.Kept[taskID] = v.assigned[taskID]
	}
	delete(s.serviceOf, taskID)
	delete(v.assigned, taskID)
	s.setFileSizes(v)
	err := s.saveOrDrop(v)
	s.mu.Unlock()
	if empty {
		return errors.Join(err, s.Remove(taskID))
	}
	s.signal(s.keptChanged)
	s.trim(v)
	return err
}

func (s *Store) signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// KeptChanged returns a channel that is readable when the result of KeptServices has changed.
func (s *Store) KeptChanged() <-chan struct{} { return s.keptChanged }

// KeptServices returns the services with output of tasks that do not exist any more.
func (s *Store) KeptServices() []*warrenv1.KeptService {
	s.mu.Lock()
	defer s.mu.Unlock()
	var list []*warrenv1.KeptService
	for _, v := range s.services {
		if len(v.Kept) == 0 {
			continue
		}
		kept := &warrenv1.KeptService{ServiceId: v.ID, ServiceName: v.Name, Stack: v.Stack}
		if !v.RemovedAt.IsZero() {
			kept.RemovedAt = timestamppb.New(v.RemovedAt)
		}
		list = append(list, kept)
	}
	return list
}

// ServicesRemoved records that services do not exist any more. Their output stays for KeepRemoved.
func (s *Store) ServicesRemoved(ids []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var failed error
	for _, id := range ids {
		if v := s.services[id]; v != nil && v.RemovedAt.IsZero() {
			v.RemovedAt = time.Now()
			failed = errors.Join(failed, s.save(v))
		}
	}
	s.signal(s.keptChanged)
	s.signal(s.expiry)
	return failed
}

// RemoveKept deletes the output of all tasks that do not exist any more.
func (s *Store) RemoveKept() error { return s.removeServices(func(*service) bool { return true }) }

// removeServices deletes the kept output of services.
func (s *Store) removeServices(which func(*service) bool) error {
	s.mu.Lock()
	var tasks []string
	for _, v := range s.services {
		if len(v.Kept) > 0 && which(v) {
			tasks = slices.AppendSeq(tasks, maps.Keys(v.Kept))
		}
	}
	s.mu.Unlock()
	return s.forget(tasks)
}

// forget deletes the output of tasks that do not exist any more.
func (s *Store) forget(tasks []string) error {
	if len(tasks) == 0 {
		return nil
	}
	var failed error
	for _, id := range tasks {
		failed = errors.Join(failed, s.Remove(id))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range s.services {
		before := len(v.Kept)
		maps.DeleteFunc(v.Kept, func(task, _ string) bool { return slices.Contains(tasks, task) })
		if len(v.Kept) < before {
			failed = errors.Join(failed, s.saveOrDrop(v))
		}
	}
	s.signal(s.keptChanged)
	return failed
}

func (s *Store) servicePath(id string) string { return filepath.Join(s.dir, id+".json") }

// saveOrDrop is like save. It also drops a service without tasks from the memory. The caller holds s.mu.
func (s *Store) saveOrDrop(v *service) error {
	if len(v.assigned)+len(v.Kept) == 0 {
		delete(s.services, v.ID)
	}
	return s.save(v)
}

// save writes the record of a service, or deletes it if no output is kept. The caller holds s.mu.
func (s *Store) save(v *service) error {
	path := s.servicePath(v.ID)
	if len(v.Kept) == 0 {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("delete the record of a service's output: %w", err)
		}
		return nil
	}
	text, err := json.Marshal(v)
	if err == nil {
		// Do not wait for the disk: after a power failure, the output of the last seconds is lost anyway.
		err = os.WriteFile(path+".new", text, 0o600)
	}
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		return fmt.Errorf("record the output of service %s: %w", v.Name, err)
	}
	return nil
}

// loadServices reads the records of services with kept output. It ignores a damaged record: the agent
// then deletes the output of the tasks in it.
func (s *Store) loadServices() error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return err
	}
	folders := map[string]bool{}
	for _, e := range entries {
		folders[e.Name()] = e.IsDir()
	}
	for _, e := range entries {
		id, isRecord := strings.CutSuffix(e.Name(), ".json")
		if !isRecord || e.IsDir() {
			continue
		}
		text, err := os.ReadFile(s.servicePath(id))
		if err != nil {
			return err
		}
		v := &service{assigned: map[string]string{}}
		if json.Unmarshal(text, v) != nil || v.ID != id {
			v = &service{ID: id}
		}
		// An agent of an earlier version deletes the output, but not the record.
		maps.DeleteFunc(v.Kept, func(task, _ string) bool { return !folders[task] })
		if len(v.Kept) == 0 {
			if err := s.save(v); err != nil {
				return err
			}
			continue
		}
		for task := range v.Kept {
			s.ended[task] = true
		}
		s.services[id] = v
	}
	return nil
}

// kept reports whether a task does not exist any more, but its output does. The caller holds s.mu.
func (s *Store) kept(taskID string) bool {
	for _, v := range s.services {
		if _, kept := v.Kept[taskID]; kept {
			return true
		}
	}
	return false
}
