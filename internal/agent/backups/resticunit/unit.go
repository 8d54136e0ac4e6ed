package resticunit

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/archives/restic"
	"github.com/cuemby/warren/internal/id"
)

const (
	unitPrefix = "warren-restic-"
	// keepCache is long enough for a weekly schedule.
	keepCache = 10 * 24 * time.Hour
	// restic may use a quarter of the machine's memory, but at least minMemory.
	minMemory = 512 << 20
	// threadMemory limits the threads, because each one has buffers of its own.
	threadMemory = 128 << 20
)

// Runner has the folders of all units.
type Runner struct{ runDir, cacheDir string }

// New returns a Runner, and removes what a killed agent has left. runDir must be in memory, because it
// receives passwords. cacheDir must be on a disk.
func New(ctx context.Context, runDir, cacheDir string) *Runner {
	r := &Runner{runDir, cacheDir}
	left, _ := os.ReadDir(runDir) // missing before the first run
	go func() {
		for _, entry := range left {
			stopUnit(ctx, entry.Name())
			_ = os.RemoveAll(filepath.Join(runDir, entry.Name())) // the next agent tries again
		}
	}()
	r.removeOldCaches()
	return r
}

// cache returns a folder for restic's cache and temporary files. Each repository has its own, so that a
// forged snapshot cannot damage another stack's cache. restic removes pruned files from it.
func (r *Runner) cache(job Job) (string, error) {
	key := job.Repository.GetName() + "/" + job.Repository.GetKeyId()
	if job.Repository.GetTemporaryCache() {
		key = id.New()
	}
	sum := sha256.Sum256([]byte(key))
	dir := filepath.Join(r.cacheDir, hex.EncodeToString(sum[:12]))
	defer r.removeOldCaches()
	return dir, errors.Join(os.MkdirAll(dir, 0o700), os.Chtimes(dir, time.Time{}, time.Now()))
}

func (r *Runner) removeOldCaches() {
	entries, _ := os.ReadDir(r.cacheDir) // missing before the first run
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > keepCache {
			_ = os.RemoveAll(filepath.Join(r.cacheDir, entry.Name())) // the next run tries again
		}
	}
}

// arguments returns those of systemd-run(1) for the run with the folder `dir`. The properties are in
// systemd.exec(5) and systemd.resource-control(5).
func arguments(dir, binary, cache string, job Job) []string {
	var machine unix.Sysinfo_t
	_ = unix.Sysinfo(&machine) // fails only for a wrong pointer
	memory := max(machine.Totalram*uint64(machine.Unit)/4, minMemory)
	properties := []string{
		// cgroup weights apply only between siblings. The tasks are not in system.slice, so the
		// unit must be in the root slice to get a lower priority than the tasks.
		"Slice=-.slice", "CPUWeight=20", "IOWeight=20", "Nice=10", "IOSchedulingClass=best-effort", "IOSchedulingPriority=7",
		fmt.Sprint("MemoryMax=", memory), "MemorySwapMax=0", "OOMScoreAdjust=1000", "LimitCORE=0",
		// restic prints its progress and each failed request. So SIGPIPE ends it when the agent is gone.
		"StandardOutput=file:" + dir + "/stdout", "StandardError=file:" + dir + "/stderr", "IgnoreSIGPIPE=no",
		"KillSignal=SIGKILL", "TimeoutStopSec=2",
		// Do not mount /proc: its links would let restic leave this root directory. Settings such
		// as ProtectProc= would make systemd mount /proc after all.
		"RootDirectory=" + dir + "/root", "ReadOnlyPaths=+/", "MountAPIVFS=no",
		"BindReadOnlyPaths=" + binary + ":/restic", "BindPaths=" + cache + ":/cache",
		"PrivateNetwork=yes", "RestrictAddressFamilies=AF_UNIX", "RestrictNamespaces=yes", "NoNewPrivileges=yes",
		"SystemCallFilter=@system-service", "SystemCallErrorNumber=EPERM", "SystemCallArchitectures=native",
		"DevicePolicy=closed",
	}
	if job.Stdin != nil {
		properties = append(properties, "StandardInput=file:"+dir+"/stdin")
	}
	// SYS_ADMIN is for the extended attributes trusted.* and security.*. The filter above forbids mounts.
	switch {
	case job.Source == "":
		properties = append(properties, "CapabilityBoundingSet=")
	case job.Writable:
		properties = append(properties, "BindPaths="+dir+"/source:"+Data, "DeviceAllow=char-* m", "DeviceAllow=block-* m",
			"CapabilityBoundingSet=CAP_SYS_ADMIN CAP_DAC_OVERRIDE CAP_CHOWN CAP_FOWNER CAP_FSETID CAP_SETFCAP CAP_MKNOD")
	default:
		properties = append(properties, "BindReadOnlyPaths="+dir+"/source:"+Data,
			"CapabilityBoundingSet=CAP_SYS_ADMIN CAP_DAC_READ_SEARCH")
	}
	if job.Mirrored {
		properties = append(properties, "WorkingDirectory="+Data) // so warren-mirror can find and kill restic
	}
	repository := restic.Repository{
		Socket: "/socket", Name: job.Repository.GetName(), KeyID: job.Repository.GetKeyId(), PasswordFile: "/password",
	}
	env := append(repository.Env(), "RESTIC_CACHE_DIR=/cache", "TMPDIR=/cache", "RESTIC_PROGRESS_FPS=4", "RESTIC_HOST=warren",
		// Each btrfs snapshot is another device, which would make all folders count as changed.
		"RESTIC_FEATURES=device-id-for-hardlinks",
		fmt.Sprint("GOMEMLIMIT=", memory/4*3), "GOMAXPROCS="+strconv.Itoa(min(runtime.NumCPU(), int(memory/threadMemory))))

	// systemd-run waits for the end of a oneshot service. --wait and --pipe would need a D-Bus daemon.
	args := []string{
		"--unit=" + unitPrefix + filepath.Base(dir), "--description=restic " + job.Args[0] + " of " + repository.Name,
		"--service-type=oneshot", "--collect",
	}
	for _, property := range properties {
		args = append(args, "--property="+property)
	}
	for _, variable := range env {
		args = append(args, "--setenv="+variable)
	}
	// The leader answers an upload only after the target has stored the file, which can take long.
	// The leader also detects stalled transfers, so restic needs no short timeout.
	args = append(args, "--", "/restic", "--json", "--stuck-request-timeout=24h")
	for _, arg := range job.Args {
		args = append(args, strings.ReplaceAll(arg, "$", "$$"))
	}
	return args
}

// stopUnit kills the restic of a run and waits for its end, even if ctx has ended. systemd gives up on a
// process that hangs in a file system.
func stopUnit(ctx context.Context, run string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 15*time.Second)
	defer cancel()
	_ = exec.CommandContext(ctx, "systemctl", "stop", unitPrefix+run).Run() // fails if the unit is gone
}
