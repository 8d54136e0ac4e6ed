package store

import (
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/lifecycle"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Until a commit is on disk, a file contains a copy of its assignments and progress. Each entry of
// the file consists of the length of a message (4 bytes), a number (4 bytes), and the message
// itself. If the number is isAssignment, the message is an Assignment. Otherwise the message is a
// TaskReport, and the number is how often the task was restarted. A TaskReport without a status
// means that the task was deleted.
const (
	entryHeader  = 8
	isAssignment = math.MaxUint32
)

// KeepUnwritten ensures that assignments and progress are not lost if this process is killed before
// it has written them to disk. Until then, a copy is in the folder dir. The folder must survive
// this process, but need not survive a reboot. It should be in memory, because callers wait until
// the copy is written. KeepUnwritten first writes to disk what a killed agent has left in the
// folder. Call it before all other methods.
//
// Without the copy, the next agent would not know that a task has just become ready. It would
// report that the task is not ready, and all nodes would refuse connections to the task until the
// agent has checked the task again.
func (s *Store) KeepUnwritten(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the folder for task progress that is not in the database yet: %w", err)
	}
	files, err := filepath.Glob(filepath.Join(dir, "*")) // sorted, so from the oldest to the newest
	if err == nil && len(files) > 0 {
		err = s.recoverUnwritten(files)
	}
	if err != nil {
		// Continue after an error: the agent must also start if the disk is full, for example, and can
		// find out most of the progress again.
		s.logger.Error("cannot recover the tasks' progress that the previous agent process has not written to the database", "error", err)
	}
	for _, file := range files {
		if err := os.Remove(file); err != nil {
			return fmt.Errorf("delete a file with the tasks' recovered progress: %w", err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unwrittenDir = dir
	return nil
}

func (s *Store) recoverUnwritten(files []string) error {
	left := newCommit()
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		left.readEntries(content)
	}
	tasks, err := s.Tasks()
	if err != nil {
		return err
	}
	commit := newCommit()
	for id, assignment := range left.assignments {
		// If the store already has an assignment of this task, keep this assignment, even if it is
		// older: managers send the newer assignment again.
		if _, known := tasks[id]; !known && assignment != nil {
			commit.assignments[id], tasks[id] = assignment, Task{}
		}
	}
	for id, progress := range left.progress {
		task, assigned := tasks[id]
		switch {
		case !assigned:
		case progress.Status == nil:
			commit.assignments[id], commit.progress[id] = nil, Progress{}
		case lifecycle.Compare(progress.Status, task.Progress.Status) >= 0: // otherwise the stored progress is newer
			commit.progress[id] = progress
		}
	}
	return s.db.Update(commit.apply)
}

// readEntries adds the entries of a file to the commit. The last entry is incomplete if the agent
// was killed while it wrote the entry.
func (c *Commit) readEntries(content []byte) {
	for len(content) >= entryHeader {
		size, restarts := binary.BigEndian.Uint32(content), binary.BigEndian.Uint32(content[4:])
		content = content[entryHeader:]
		if uint64(size) > uint64(len(content)) {
			return
		}
		message := content[:size]
		content = content[size:]
		if restarts == isAssignment {
			a := &warrenv1.Assignment{}
			if proto.Unmarshal(message, a) != nil {
				return
			}
			c.assignments[a.GetTask().GetMeta().GetId()] = a
			continue
		}
		report := &warrenv1.TaskReport{}
		if proto.Unmarshal(message, report) != nil {
			return
		}
		c.progress[report.GetTaskId()] = Progress{Status: report.GetStatus(), Restarts: restarts}
		if report.GetStatus() == nil {
			c.assignments[report.GetTaskId()] = nil
		}
	}
}

// setProgress adds a task's progress to the pending commit c, and to its file. The caller holds
// s.mu.
func (s *Store) setProgress(c *Commit, task string, progress Progress) {
	c.progress[task] = progress
	s.copy(c, &warrenv1.TaskReport{TaskId: task, Status: progress.Status}, progress.Restarts)
}

// setAssignment is like setProgress for an assignment.
func (s *Store) setAssignment(c *Commit, a *warrenv1.Assignment) {
	c.assignments[a.GetTask().GetMeta().GetId()] = a
	s.copy(c, a, isAssignment)
}

// copy adds an entry to the file of a commit.
func (s *Store) copy(c *Commit, message proto.Message, restarts uint32) {
	if s.unwrittenDir == "" {
		return
	}
	if err := s.writeEntry(c, message, restarts); err != nil && !s.copyFailed {
		s.copyFailed = true
		s.logger.Warn("cannot save which tasks are ready; if the agent is killed now, new tasks receive no connections for a moment", "error", err)
	}
}

func (s *Store) writeEntry(c *Commit, message proto.Message, restarts uint32) error {
	if c.file == nil {
		s.commits++
		// All these numbers have 19 digits, so the names sort in the order of the commits.
		name := filepath.Join(s.unwrittenDir, strconv.FormatUint(1e18+s.commits, 10))
		file, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			return err
		}
		c.file = file
	}
	entry, err := proto.MarshalOptions{}.MarshalAppend(make([]byte, entryHeader), message)
	if err != nil {
		return err
	}
	binary.BigEndian.PutUint32(entry, uint32(len(entry)-entryHeader))
	binary.BigEndian.PutUint32(entry[4:], restarts)
	_, err = c.file.Write(entry)
	return err
}

// finish ends a commit that is on disk or was discarded.
func (c *Commit) finish() {
	if c.file != nil {
		c.file.Close()
		_ = os.Remove(c.file.Name()) // if the file cannot be deleted, the next agent reads it again, which changes nothing
	}
	close(c.done)
}
