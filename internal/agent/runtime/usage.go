package runtime

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Usage is the resource usage of a container.
type Usage struct {
	// CPU is the used processor time. Throttled is how long the CPU limit has stopped the
	// container.
	CPU, Throttled time.Duration
	// Memory is the used memory in bytes, without inactive pages of files, which can be freed at
	// once. MemoryLimit is 0 without a limit.
	Memory, MemoryLimit uint64
	// MemoryKills is how many processes the kernel has killed because of too little memory.
	MemoryKills uint64
	// Cache is the part of Memory that contains recently used files.
	Cache uint64
	// IO counts the bytes that were read from disks and written to them.
	IO uint64
}

// Usage returns the usage of a running container. It only reads files of its control group, so it
// is cheap. It returns an error if the container does not run.
func (r *Runtime) Usage(id string) (Usage, error) {
	return readUsage(cgroupRoot, r.cgroups, r.cgroup(id))
}

func readUsage(root string, version int, cgroup string) (u Usage, err error) {
	if version == 1 {
		err = u.readVersion1(root, cgroup)
	} else {
		err = u.readVersion2(filepath.Join(root, cgroup))
	}
	if err != nil {
		return Usage{}, fmt.Errorf("read the resource usage of control group %s: %w", cgroup, err)
	}
	return u, nil
}

// With control groups of version 1, the kernel reports a very large number if there is no memory
// limit. Numbers from noLimit upwards mean that there is no limit.
const noLimit = 1 << 60

func (u *Usage) readVersion1(root, cgroup string) error {
	memory := filepath.Join(root, "memory", cgroup)
	spent, err := readNumber(filepath.Join(root, "cpuacct", cgroup, "cpuacct.usage"))
	if err != nil {
		return err
	}
	used, err := readNumber(filepath.Join(memory, "memory.usage_in_bytes"))
	if err != nil {
		return err
	}
	if limit, err := readNumber(filepath.Join(memory, "memory.limit_in_bytes")); err == nil && limit < noLimit {
		u.MemoryLimit = limit
	}
	u.CPU = time.Duration(spent)
	u.Throttled = time.Duration(readField(filepath.Join(root, "cpu", cgroup, "cpu.stat"), "throttled_time"))
	pages := readText(filepath.Join(memory, "memory.stat"))
	u.Memory, u.Cache = less(used, field(pages, "total_inactive_file")), field(pages, "total_active_file")
	u.IO = readField(filepath.Join(root, "blkio", cgroup, "blkio.throttle.io_service_bytes"), "Total")
	u.MemoryKills = readField(filepath.Join(memory, "memory.oom_control"), "oom_kill")
	return nil
}

func (u *Usage) readVersion2(dir string) error {
	stat, err := os.ReadFile(filepath.Join(dir, "cpu.stat"))
	if err != nil {
		return err
	}
	used, err := readNumber(filepath.Join(dir, "memory.current"))
	if err != nil {
		return err
	}
	if limit, err := readNumber(filepath.Join(dir, "memory.max")); err == nil { // else its value is max
		u.MemoryLimit = limit
	}
	u.CPU = time.Duration(field(string(stat), "usage_usec")) * time.Microsecond
	u.Throttled = time.Duration(field(string(stat), "throttled_usec")) * time.Microsecond
	pages := readText(filepath.Join(dir, "memory.stat"))
	u.Memory, u.Cache = less(used, field(pages, "inactive_file")), field(pages, "active_file")
	for pair := range strings.FieldsSeq(readText(filepath.Join(dir, "io.stat"))) {
		if key, value, _ := strings.Cut(pair, "="); key == "rbytes" || key == "wbytes" {
			n, _ := strconv.ParseUint(value, 10, 64) // the kernel writes only numbers
			u.IO += n
		}
	}
	u.MemoryKills = readField(filepath.Join(dir, "memory.events"), "oom_kill")
	return nil
}

func less(a, b uint64) uint64 { return a - min(a, b) }

func readNumber(path string) (uint64, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
}

// readField returns the number after a name in a file with lines of the form NAME NUMBER. It
// returns 0 if the file or the name is missing.
func readField(path, name string) uint64 { return field(readText(path), name) }

// readText returns the content of a file, or "" if it cannot be read.
func readText(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

// field returns the number after a name in a text with lines of the form NAME NUMBER. It returns 0
// if the name is missing.
func field(text, name string) uint64 {
	for line := range strings.Lines(text) {
		if key, value, _ := strings.Cut(strings.TrimSpace(line), " "); key == name {
			n, err := strconv.ParseUint(value, 10, 64)
			if err != nil {
				return 0
			}
			return n
		}
	}
	return 0
}
