package specs

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// leastMemory is how much memory runc itself needs to create a container (measured with runc
	// 1.1.5).
	leastMemory = 2 << 20
	// If a user writes a size below forgottenUnit, in bytes, the user has probably forgotten the
	// unit, such as m. forgottenUnit is the size of a page, which is the smallest amount of memory
	// that the kernel counts.
	forgottenUnit = 4096
)

// resources refuses a memory limit that is too low for any program, and a reservation above the
// limit, which the task could never use.
func (c *checker) resources(t *warrenv1.TaskSpec) {
	limits, reservations := t.GetLimits(), t.GetReservations()
	switch limit, reserved := limits.GetMemoryBytes(), reservations.GetMemoryBytes(); {
	case limit > 0 && limit < forgottenUnit:
		c.add("limit", "task.limits.memory_bytes", "%d bytes are too few for any program: did you mean %[1]dm?", limit)
	case limit > 0 && limit <= leastMemory:
		c.add("limit", "task.limits.memory_bytes", "%d bytes are too few for any program: use at least 4m", limit)
	case limit > 0 && reserved > limit:
		c.aboveLimit("memory_bytes", strconv.FormatInt(reserved, 10)+" bytes", strconv.FormatInt(limit, 10)+" bytes")
	}
	if limit, reserved := limits.GetNanoCpus(), reservations.GetNanoCpus(); limit > 0 && reserved > limit {
		processors := func(nano int64) string { return strconv.FormatFloat(float64(nano)/1e9, 'f', -1, 64) + " processors" }
		c.aboveLimit("nano_cpus", processors(reserved), processors(limit))
	}
	c.reservedDevices(limits.GetDevices(), reservations.GetDevices())
	c.memorySwap(limits.GetMemoryBytes(), limits.GetMemorySwapBytes(), reservations.GetMemorySwapBytes())
}

// reservedDevices refuses limits for devices, because devices can only be reserved. It also refuses
// a reservation of 0 devices.
func (c *checker) reservedDevices(limits, reservations map[string]int64) {
	if len(limits) > 0 {
		c.add("devices", "task.limits.devices", "devices can be reserved, but not limited: a task can use only the devices that it reserves")
	}
	for _, kind := range slices.Sorted(maps.Keys(reservations)) {
		if reservations[kind] == 0 {
			c.add("devices", "task.reservations.devices", "%s=0 reserves nothing: leave it out", kind)
		}
	}
}

// memorySwap refuses the same combinations of memory and swap limits as Docker
// (verifyPlatformContainerResources in moby's daemon/daemon_unix.go).
func (c *checker) memorySwap(memory, both, reserved int64) {
	const field = "task.limits.memory_swap_bytes"
	switch {
	case reserved != 0:
		c.add("swap", "task.reservations.memory_swap_bytes", "swap can be limited, but not reserved: leave it out")
	case both > 0 && memory == 0:
		c.add("swap", field, "it limits memory and swap together, and needs a limit of memory too: give --limit-memory")
	case both > 0 && both < memory:
		c.add("swap", field, "it limits memory and swap together, so it must be at least the memory limit, %d bytes; the same value allows no swap", memory)
	}
}

func (c *checker) aboveLimit(resource, reserved, limit string) {
	c.add("reservation", "task.reservations."+resource, "the reservation, %s, is above the limit, %s: raise the limit or reserve less", reserved, limit)
}

// Doubts returns warnings about settings that are possible, but probably not meant: sizes so small
// that the user has probably forgotten the unit, and settings that have no effect together.
func Doubts(spec *warrenv1.ServiceSpec) (warnings []string) {
	check := func(bytes int64, format string, args ...any) {
		if bytes > 0 && bytes < forgottenUnit {
			warnings = append(warnings, fmt.Sprintf(format, args...)+fmt.Sprintf(" only %d bytes: did you mean %[1]dm?", bytes))
		}
	}
	check(spec.GetTask().GetReservations().GetMemoryBytes(), "the memory reserved for each task is")
	check(spec.GetTask().GetLog().GetMaxSizeBytes(), "the maximum size of a log file is")
	check(spec.GetTask().GetContainer().GetShmSizeBytes(), "the size of /dev/shm is")
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		check(m.GetTmpfsSizeBytes(), "the size of the tmpfs %s is", m.GetTarget())
	}
	if text := dockerAccessText(spec.GetTask().GetContainer()); text != "" {
		warnings = append(warnings, text)
	}
	return append(warnings, settingDoubts(spec.GetTask())...)
}
