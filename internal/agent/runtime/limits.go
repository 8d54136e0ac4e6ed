package runtime

import (
	"bytes"
	"debug/elf"
	"io"

	"github.com/cuemby/warren/internal/inputlimit"
)

// This file limits the memory for the files of images that the agent reads.

// maxAccountBytes limits /etc/passwd and /etc/group. Docker has the same limit.
const maxAccountBytes = 10 << 20

// readAccounts returns the content of /etc/passwd or /etc/group. Each line, and each member of a
// group, counts as a value.
func readAccounts(open opener, path string) ([]byte, error) {
	file, err := open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	what := "the container's " + path
	text, err := inputlimit.ReadAll(file, what, maxAccountBytes)
	if err == nil && bytes.Count(text, []byte("\n"))+bytes.Count(text, []byte(",")) > inputlimit.MaxValues {
		return nil, inputlimit.TooMany(what)
	}
	return text, err
}

// maxProgramHeaders is the kernel's limit for the program headers of an ELF file together, in bytes
// (load_elf_phdrs in fs/binfmt_elf.c).
const maxProgramHeaders = 64 << 10

// withoutSections is an ELF file that seems to have no sections. The kernel ignores them too. Package
// elf would read and decompress their names, without a limit.
type withoutSections struct {
	file   io.ReaderAt
	header []byte
}

// openELF reads the program headers of an ELF file. The parameter `start` contains the first bytes
// of the file.
func openELF(file io.ReaderAt, start []byte) (*elf.File, error) {
	header := make([]byte, 64)
	copy(header, start)
	// Clear e_shoff, and e_shnum with e_shstrndx: see elf(5).
	if elf.Class(header[elf.EI_CLASS]) == elf.ELFCLASS64 {
		clear(header[40:48])
		clear(header[60:64])
	} else {
		clear(header[32:36])
		clear(header[48:52])
	}
	return elf.NewFile(withoutSections{file, header})
}

// ReadAt implements io.ReaderAt.
func (w withoutSections) ReadAt(p []byte, offset int64) (int, error) {
	if len(p) > maxProgramHeaders {
		return 0, inputlimit.TooLarge("the list of program headers", maxProgramHeaders)
	}
	n, err := w.file.ReadAt(p, offset)
	if offset >= 0 && offset < int64(len(w.header)) {
		copy(p[:n], w.header[offset:])
	}
	return n, err
}
