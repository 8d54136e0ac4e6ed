package runtime

import (
	"bytes"
	"context"
	"debug/elf"
	"encoding/hex"
	"io"
	"os"
	"path"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/platforms"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/agent/runtime/initproc"
	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// binfmtDir has one file for each format of programs that the kernel starts with an interpreter,
// such as qemu. See Documentation/admin-guide/binfmt-misc.rst of the kernel.
const binfmtDir = "/proc/sys/fs/binfmt_misc"

// checkPlatform returns an error if the image is for another platform and the node cannot run the
// container's program. The image's configuration is not enough to decide this: the node can emulate
// other processors, and an image that was built on another machine often names the platform of that
// machine. So checkPlatform also looks at the program itself.
func (r *Runtime) checkPlatform(ctx context.Context, c workload.Container, config *imageConfig, process *specs.Process) error {
	if config.Platform.Architecture == goruntime.GOARCH || config.Platform.Architecture == "" || platforms.Default().Match(config.Platform) {
		return nil
	}
	args := initproc.Program(process.Args)
	var header []byte
	if err := r.Images.WithFiles(ctx, config.Config, c.ID, func(root string) error {
		header = programHeader(root, args[0], process)
		return nil
	}); err != nil {
		return err
	}
	if runsHere(header) || emulated(header, binfmtDir) {
		return nil
	}
	why := &warrenv1.ImageReason{Image: c.Image.Name, Platform: platforms.Format(images.NodePlatform()), Platforms: []string{platforms.Format(config.Platform)}}
	return &reason.Error{Reason: &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_IMAGE_NO_PLATFORM, Details: &warrenv1.Reason_Image{Image: why}}}
}

// headerBytes is the part of a program that the kernel reads to find out its format.
const headerBytes = 256

// programHeader returns the start of a container's program, or of the interpreter that the program
// names in its first line. It returns nil if the program is not in the image.
func programHeader(root, program string, process *specs.Process) []byte {
	for range 5 { // the kernel also limits how many interpreters can start each other
		header := readHeader(root, program, process)
		line, script := bytes.CutPrefix(header, []byte("#!"))
		if !script {
			return header
		}
		line, _, _ = bytes.Cut(line, []byte("\n"))
		words := strings.Fields(string(line))
		if len(words) == 0 {
			return nil
		}
		program = words[0]
	}
	return nil
}

func readHeader(root, program string, process *specs.Process) []byte {
	candidates := []string{program}
	if !strings.Contains(program, "/") {
		candidates = nil
		for _, variable := range process.Env {
			if list, is := strings.CutPrefix(variable, "PATH="); is {
				candidates = nil
				for _, dir := range filepath.SplitList(list) {
					candidates = append(candidates, path.Join(dir, program))
				}
			}
		}
	}
	for _, candidate := range candidates {
		if !path.IsAbs(candidate) {
			candidate = path.Join(process.Cwd, candidate)
		}
		file, err := openInRoot(root, candidate)
		if err != nil {
			continue
		}
		header, err := io.ReadAll(io.LimitReader(file, headerBytes))
		file.Close()
		if err == nil && len(header) > 0 {
			return header
		}
	}
	return nil
}

// machines maps the processor in a program's header to Go's name for this processor.
var machines = map[elf.Machine]string{
	elf.EM_X86_64: "amd64", elf.EM_386: "386", elf.EM_AARCH64: "arm64", elf.EM_ARM: "arm",
	elf.EM_S390: "s390x", elf.EM_PPC64: "ppc64le", elf.EM_RISCV: "riscv64", elf.EM_LOONGARCH: "loong64",
}

// runsHere reports whether this machine can run a program with this header. It returns true if the
// header's format or processor is unknown.
func runsHere(header []byte) bool {
	if len(header) < 20 || !bytes.HasPrefix(header, []byte(elf.ELFMAG)) {
		return true
	}
	machine := elf.Machine(header[18]) | elf.Machine(header[19])<<8
	if elf.Data(header[elf.EI_DATA]) == elf.ELFDATA2MSB {
		machine = elf.Machine(header[19]) | elf.Machine(header[18])<<8
	}
	arch, known := machines[machine]
	return !known || platforms.Only(imagespec.Platform{OS: goruntime.GOOS, Architecture: goruntime.GOARCH}).
		Match(platforms.Normalize(imagespec.Platform{OS: goruntime.GOOS, Architecture: arch}))
}

// emulated reports whether the kernel has an interpreter for programs with this header. dir is
// binfmtDir.
func emulated(header []byte, dir string) bool {
	formats, err := os.ReadDir(dir)
	if err != nil {
		return false
	}
	return slices.ContainsFunc(formats, func(format os.DirEntry) bool {
		text, err := os.ReadFile(filepath.Join(dir, format.Name()))
		return err == nil && interprets(string(text), header)
	})
}

// interprets reports whether a program with this header has the given format. The parameter
// `format` is the content of a file in binfmtDir. If the format is disabled, interprets returns
// false.
func interprets(format string, header []byte) bool {
	enabled, offset := false, 0
	var magic, mask []byte
	for line := range strings.Lines(format) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch name {
		case "enabled":
			enabled = true
		case "offset":
			offset, _ = strconv.Atoi(value)
		case "magic":
			magic, _ = hex.DecodeString(value)
		case "mask":
			mask, _ = hex.DecodeString(value)
		}
	}
	if !enabled || len(magic) == 0 || offset < 0 || offset+len(magic) > len(header) {
		return false
	}
	for i, b := range magic {
		different := header[offset+i] ^ b
		if i < len(mask) {
			different &= mask[i]
		}
		if different != 0 {
			return false
		}
	}
	return true
}
