package usage

import (
	"cmp"
	"slices"

	"github.com/cuemby/warren/internal/model/figures"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// From this share on, the processors or a limit count as used up.
	usedUp = 0.9
	// From these shares of the time on, waiting for memory or for a disk is a bottleneck.
	memoryStalled = 0.2
	diskStalled   = 0.5
	// namedTasks is how many of the largest consumers a report names.
	namedTasks = 5
)

// loadBetween returns the bottlenecks of the machine and of its tasks between two samples.
func loadBetween(before, now *sample) *warrenv1.LoadReport {
	load := &warrenv1.LoadReport{Limits: map[string]warrenv1.Bottleneck{}}
	elapsed, was, is := now.at.Sub(before.at).Seconds(), before.machine, now.machine
	var scarce int
	switch {
	case (is.MemoryStall - was.MemoryStall).Seconds() > memoryStalled*elapsed: // it also keeps disks and processors busy
		load.Bottleneck, scarce = warrenv1.Bottleneck_BOTTLENECK_MEMORY, figures.Memory
	case float64(busyNanoCPUs(was, is)) > usedUp*1e9*float64(is.CPUs):
		load.Bottleneck, scarce = warrenv1.Bottleneck_BOTTLENECK_PROCESSOR, figures.CPU
	case (is.DiskStall - was.DiskStall).Seconds() > diskStalled*elapsed:
		load.Bottleneck, scarce = warrenv1.Bottleneck_BOTTLENECK_DISK, figures.Disk
	}
	for container, t := range now.tasks {
		p := taskBetween(before, now, container)
		switch {
		case t.LimitNanoCPUs > 0 && float64(p[figures.CPU]+1)*1e6 > usedUp*float64(t.LimitNanoCPUs): // the point is rounded down
			load.Limits[t.ServiceID] = warrenv1.Bottleneck_BOTTLENECK_PROCESSOR
		case t.usage.MemoryLimit > 0 && float64(p[figures.Memory]<<10) > usedUp*float64(t.usage.MemoryLimit):
			load.Limits[t.ServiceID] = warrenv1.Bottleneck_BOTTLENECK_MEMORY
		}
		if load.GetBottleneck() != warrenv1.Bottleneck_BOTTLENECK_UNSPECIFIED && p[scarce] >= 10 { // idle tasks explain nothing
			load.Tasks = append(load.Tasks, &warrenv1.TaskLoad{TaskId: t.ID, Amount: p[scarce]})
		}
	}
	slices.SortFunc(load.GetTasks(), func(a, b *warrenv1.TaskLoad) int { return cmp.Compare(b.GetAmount(), a.GetAmount()) })
	load.Tasks = load.GetTasks()[:min(len(load.GetTasks()), namedTasks)]
	return load
}
