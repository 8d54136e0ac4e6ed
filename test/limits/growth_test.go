package limits_test

import (
	"crypto/sha256"
	"fmt"
	"path"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// leastWork measures a function four times, and returns the lowest numbers. One measurement can be
// too high, because the first run fills caches and the manager also allocates in the background.
func leastWork(t *testing.T, what string, do func()) (allocations, bytes float64) {
	t.Helper()
	allocations, bytes = work(t, what, do)
	for range 3 {
		a, b := work(t, what, do)
		allocations, bytes = min(allocations, a), min(bytes, b)
	}
	return allocations, bytes
}

// work returns how often the process allocates memory while a function runs, and how many bytes. Unlike
// a duration, these numbers do not depend on the load of the machine.
func work(t *testing.T, what string, do func()) (allocations, bytes float64) {
	t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	start := processorTime()
	do()
	took := processorTime() - start
	runtime.ReadMemStats(&after)
	allocations, bytes = float64(after.Mallocs-before.Mallocs), float64(after.TotalAlloc-before.TotalAlloc)
	t.Logf("%s: %v of processor time, %.0f allocations, %.1f MB", what, took.Round(time.Millisecond), allocations, bytes/1e6)
	return allocations, bytes
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// withFolders returns the deploy of a stack with this many folders, and `each` of them in a service.
func withFolders(folder *warrenv1.FolderSource, count, each int, readOnly bool) *warrenv1.DeployStackRequest {
	r := &warrenv1.DeployStackRequest{Name: "shop", Spec: &warrenv1.StackSpec{}}
	var container *warrenv1.ContainerSpec
	for i := range count {
		if i%each == 0 {
			service := simcluster.NewService(fmt.Sprint("shop_", i), "app", 0).GetSpec()
			r.Spec.Services, container = append(r.Spec.Services, service), service.GetTask().GetContainer()
		}
		// Go allocates for a concatenation of more than 32 bytes, so comparisons of these paths count too.
		name := fmt.Sprintf("/%d/%s", i, strings.Repeat("x", 32))
		source := &warrenv1.FolderSource{Path: folder.GetPath() + name, Source: path.Join(folder.GetSource(), name), Exists: folder.GetExists()}
		r.Spec.Folders = append(r.Spec.Folders, source)
		container.Mounts = append(container.Mounts, &warrenv1.Mount{
			Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: source.GetSource(), Target: name, ReadOnly: readOnly,
		})
		if source.GetExists() {
			digest := sha256.Sum256([]byte(name))
			r.Files = append(r.Files, &warrenv1.FilesDigest{Path: source.GetPath(), Sha256: digest[:]})
		}
	}
	return r
}

func TestDryRunGrowsWithFolders(t *testing.T) {
	missing := t.TempDir() + "/missing"
	for _, c := range []struct {
		name               string
		folder             *warrenv1.FolderSource
		each               int
		readOnly, deployed bool
	}{
		{name: "files", folder: &warrenv1.FolderSource{Path: ".", Source: missing, Exists: true}, each: 48, readOnly: true},
		{name: "volumes", folder: &warrenv1.FolderSource{Path: ".", Source: missing}, each: 48},
		{name: "many services", folder: &warrenv1.FolderSource{Path: ".", Source: missing}, each: 1},
		{name: "second deploy", folder: &warrenv1.FolderSource{Path: ".", Source: missing}, each: 48, deployed: true},
		{name: "on the nodes", folder: &warrenv1.FolderSource{Path: "/srv/laptop", Source: "/srv/laptop"}, each: 48},
	} {
		t.Run(c.name, func(t *testing.T) {
			dryRun := func(count int) (allocations, bytes float64) {
				stacks, r := simcluster.Start(t, "m1").Client.Stacks, withFolders(c.folder, count, c.each, c.readOnly)
				if c.deployed {
					must(stacks.DeployStack(t.Context(), r))
				}
				r.DryRun = true
				return leastWork(t, fmt.Sprint(count, " folders"), func() {
					if got := len(must(stacks.DeployStack(t.Context(), r)).GetFolders()); got != count {
						t.Fatalf("the plan has %d folders", got)
					}
				})
			}
			fewAllocations, fewBytes := dryRun(96)
			if allocations, bytes := dryRun(960); allocations > 13*fewAllocations || bytes > 13*fewBytes {
				t.Errorf("10 times the folders need %.0f times the allocations, and %.0f times the bytes", allocations/fewAllocations, bytes/fewBytes)
			}
		})
	}
}
