package runtime

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/agent/workload"
)

// Info returns the versions of containerd and of runc or crun, and the size of their disk.
func (r *Runtime) Info(ctx context.Context) (workload.Engine, error) {
	var info workload.Engine
	err := r.do(ctx, func(ctx context.Context) error {
		version, err := r.client.Version(ctx)
		if err != nil {
			return err
		}
		info, err = r.Images.InspectDisk(ctx)
		info.ContainerdVersion = version.Version
		return err
	})
	if err != nil {
		return workload.Engine{}, fmt.Errorf("read the version and the settings of containerd: %w", err)
	}
	if r.options.Crun {
		info.CrunVersion = r.ociVersion.of(ctx, "crun")
	} else {
		info.RuncVersion = r.ociVersion.of(ctx, "runc")
	}
	return info, nil
}

// Ping returns an error if containerd does not answer before ctx ends.
func (r *Runtime) Ping(ctx context.Context) error {
	_, err := r.client.Version(r.context(ctx))
	return err
}

// ociVersion remembers the version that runc or crun prints, because no API has it. Each new session
// waits for this version, and starting a program on a busy machine can take seconds.
type ociVersion struct {
	mu   sync.Mutex
	file os.FileInfo
	text string
}

// of returns the program's version, or "". It runs the program only if its file has changed.
func (v *ociVersion) of(ctx context.Context, program string) string {
	command := exec.CommandContext(ctx, program, "--version")
	command.WaitDelay = time.Second // the child of a killed script can keep the output open
	file, err := os.Stat(command.Path)
	if err != nil {
		return ""
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if os.SameFile(file, v.file) && file.ModTime().Equal(v.file.ModTime()) {
		return v.text
	}
	output, err := command.Output()
	if err != nil {
		return ""
	}
	first, _, _ := strings.Cut(string(output), "\n")
	v.file, v.text = file, strings.TrimSpace(strings.TrimPrefix(first, program+" version "))
	return v.text
}
