package usage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/agent/telemetry/traffic"
	"github.com/cuemby/warren/internal/texts"
)

// Machine holds the counters of the whole machine.
type Machine struct {
	// Ticks counts the clock ticks of all processors since boot. Idle counts those in which a
	// processor was idle.
	Ticks, Idle uint64
	CPUs        int
	// Memory is the memory in bytes that is not available for programs. TotalMemory is the size of
	// the whole memory in bytes.
	Memory, TotalMemory uint64
	// Received and Sent count bytes on the external links.
	Received, Sent uint64
	// MemoryStall and DiskStall count the time in which processes have waited for memory or for a disk.
	MemoryStall, DiskStall time.Duration
}

func readMachine() (m Machine, err error) {
	stat, err := os.ReadFile("/proc/stat")
	if err == nil {
		err = m.parseStat(string(stat))
	}
	if err != nil {
		return Machine{}, fmt.Errorf("read processor usage: %w", err)
	}
	memory, err := os.ReadFile("/proc/meminfo")
	if err == nil {
		err = m.parseMemory(string(memory))
	}
	if err != nil {
		return Machine{}, fmt.Errorf("read memory usage: %w", err)
	}
	m.MemoryStall, m.DiskStall = readStall("memory"), readStall("io")
	links, err := traffic.Here()
	if err != nil {
		return Machine{}, err
	}
	for _, name := range externalLinks(links, "/sys/class/net") {
		m.Received += links[name].Received
		m.Sent += links[name].Sent
	}
	return m, nil
}

// parseStat parses /proc/stat. Its first line sums up all processors: cpu USER NICE SYSTEM IDLE
// IOWAIT IRQ SOFTIRQ STEAL. A line for each processor follows. The fields after STEAL are ignored,
// because USER already includes them.
func (m *Machine) parseStat(text string) error {
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		switch {
		case len(fields) < 6 || !strings.HasPrefix(fields[0], "cpu"):
			continue
		case fields[0] != "cpu":
			m.CPUs++
			continue
		}
		for i, field := range fields[1:min(len(fields), 9)] {
			n, err := strconv.ParseUint(field, 10, 64)
			if err != nil {
				return err
			}
			m.Ticks += n
			if i == 3 || i == 4 {
				m.Idle += n
			}
		}
	}
	if m.Ticks == 0 || m.CPUs == 0 {
		return errors.New("/proc/stat contains no processors")
	}
	return nil
}

// parseMemory parses /proc/meminfo, whose lines have the form NAME: NUMBER kB.
func (m *Machine) parseMemory(text string) error {
	found := map[string]uint64{}
	for line := range strings.Lines(text) {
		name, rest, _ := strings.Cut(line, ":")
		if name != "MemTotal" && name != "MemAvailable" {
			continue
		}
		n, err := strconv.ParseUint(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 10, 64)
		if err != nil {
			return err
		}
		found[name] = n << 10
	}
	if len(found) < 2 {
		return errors.New("/proc/meminfo does not contain MemTotal and MemAvailable")
	}
	m.TotalMemory = found["MemTotal"]
	m.Memory = m.TotalMemory - min(found["MemAvailable"], m.TotalMemory)
	return nil
}

// externalLinks returns the links to other machines. These are the links that are hardware devices.
// If there are none, as in a container, externalLinks returns all links except bridges, parts of
// bridges, and tunnels. Traffic of bridges, tunnels and containers also passes one of the external
// links, so it would count twice if their own links were included.
func externalLinks(links map[string]traffic.Traffic, sys string) []string {
	has := func(name, what string) bool {
		_, err := os.Lstat(filepath.Join(sys, name, what))
		return err == nil
	}
	var devices, others []string
	for name := range links {
		switch {
		case name == "lo":
		case has(name, "device"):
			devices = append(devices, name)
		case has(name, "master"), has(name, "bridge"), has(name, "tun_flags"), isKind(sys, name, "wireguard"):
		default:
			others = append(others, name)
		}
	}
	if len(devices) > 0 {
		return devices
	}
	return others
}

func isKind(sys, name, kind string) bool {
	text, err := os.ReadFile(filepath.Join(sys, name, "uevent"))
	return err == nil && strings.Contains(string(text), "DEVTYPE="+kind)
}

// readStall returns for how long at least one process has waited for a resource since the boot. It returns
// 0 if the kernel has no pressure stall information. The file's first line ends with total=MICROSECONDS.
func readStall(resource string) time.Duration {
	text, _ := os.ReadFile("/proc/pressure/" + resource)
	_, total, _ := strings.Cut(texts.FirstLine(string(text)), "total=")
	micros, _ := strconv.ParseInt(total, 10, 64)
	return time.Duration(micros) * time.Microsecond
}
