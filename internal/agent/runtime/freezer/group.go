package freezer

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
)

// Group is a control group, with all groups below it.
type Group struct {
	// Dir is its folder. With version 1, this is in the hierarchy "freezer".
	Dir     string
	Version int
}

// Thaw lets the processes continue.
func (g Group) Thaw() error { return g.write("THAWED", "0") }

// freeze only begins to freeze the processes: see running.
func (g Group) freeze() error { return g.write("FROZEN", "1") }

func (g Group) write(version1, version2 string) error {
	name, value := "cgroup.freeze", version2
	if g.Version == 1 {
		name, value = "freezer.state", version1
	}
	file, err := os.OpenFile(filepath.Join(g.Dir, name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = file.WriteString(value)
	return errors.Join(err, file.Close())
}

// running reports whether a process of the group may still run.
func (g Group) running() bool {
	name, frozen := "cgroup.events", "frozen 1"
	if g.Version == 1 {
		name, frozen = "freezer.state", "FROZEN"
	}
	state, _ := os.ReadFile(filepath.Join(g.Dir, name))
	return !bytes.Contains(state, []byte(frozen))
}

func thaw(groups []Group) {
	for _, g := range groups {
		_ = g.Thaw() // fails if the group no longer exists
	}
}
