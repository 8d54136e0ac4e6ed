//go:build linux

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// record contains what earlier runs on this machine have found, by the name of the check.
type record map[string]entry

type entry struct {
	Digests  digests       // at the last pass, or else when the record began; empty for a new check
	Passed   time.Time     `json:",omitzero"`
	Took     time.Duration `json:",omitzero"` // at the last pass
	Failed   bool          `json:",omitzero"` // the last run has failed
	Unstable time.Time     `json:",omitzero"` // when the check last needed its second try
}

// digests identify the content of a check's sources, of what it covers, and of all code.
type digests struct{ Sources, Covered, Code string }

// passedOn reports whether the check has passed on the present code, and need not run.
func (e entry) passedOn(c *check) bool {
	return !e.Passed.IsZero() && !e.Failed && e.Unstable.IsZero() && e.Digests == c.digests
}

// prepare makes the record ready for a run. In an empty record, no check counts as new or edited. An
// unstable check whose repair is committed counts as failed, so it must pass once at its first try.
func (r record) prepare(checks []*check, repairs map[string]time.Time) {
	empty := len(r) == 0
	for _, c := range checks {
		e := r[c.name]
		if empty {
			r[c.name] = entry{Digests: c.digests}
		} else if !e.Unstable.IsZero() && repairs[c.name].After(e.Unstable) {
			e.Unstable, e.Failed = time.Time{}, true
			r[c.name] = e
		}
	}
}

// add enters the result of a check that has ended at the time `now`.
func (r record) add(c *check, res result, now time.Time) {
	e := r[c.name]
	if e.Failed = res.failure != nil; !e.Failed {
		e.Digests, e.Passed, e.Took = c.digests, now, res.took
		if res.tries > 1 {
			e.Unstable = now
		}
	}
	r[c.name] = e
}

// updateRecord changes the record in a file, and returns it. Several runs can share the file.
func updateRecord(file string, change func(record)) (record, error) {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return nil, err
	}
	lock, err := os.Create(file + ".lock")
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return nil, fmt.Errorf("lock %s: %w", lock.Name(), err)
	}
	r := record{}
	content, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(content, &r)
	}
	if r == nil || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, errors.Join(fmt.Errorf("cannot read the record %s: delete it to begin a new one", file), err)
	}
	change(r)
	if content, err = json.MarshalIndent(r, "", "\t"); err != nil {
		return nil, err
	}
	if err := os.WriteFile(file+".new", content, 0o644); err != nil {
		return nil, err
	}
	return r, os.Rename(file+".new", file)
}
