package runtime

import (
	"bytes"
	"compress/zlib"
	"debug/elf"
	"encoding/binary"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cuemby/warren/test/memorycap"
)

// A compressed layer of a few KiB can contain each of these files.
func TestLargeAccountFilesAreRefused(t *testing.T) {
	for name, c := range map[string]struct{ file, text, want string }{
		"many users":   {"passwd", strings.Repeat(":\n", 5_000_000), "/etc/passwd is too large: the limit is 250,000 values"},
		"many members": {"group", strings.Repeat("a:x:0:"+strings.Repeat(",", 60_000)+"\n", 170), "/etc/group is too large: the limit is 250,000 values"},
		"long file":    {"passwd", strings.Repeat("x", 11<<20), "/etc/passwd is too large: the limit is 10 MiB"},
	} {
		t.Run(name, func(t *testing.T) {
			memorycap.Run(t, 128<<20, func(t *testing.T) {
				_, err := lookUpUser(func(path string) (io.ReadCloser, error) {
					if path != "/etc/"+c.file {
						return io.NopCloser(strings.NewReader("")), nil
					}
					return io.NopCloser(strings.NewReader(c.text)), nil
				}, "", nil)
				if err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("got %v, want an error with %q", err, c.want)
				}
			})
		})
	}
}

func TestCompressedSectionsOfProgramAreNotRead(t *testing.T) {
	memorycap.Run(t, 128<<20, func(t *testing.T) {
		const loader, namesBytes = "/lib/ld.so", 200 << 20
		var names bytes.Buffer
		binary.Write(&names, binary.LittleEndian, elf.Chdr64{Type: uint32(elf.COMPRESS_ZLIB), Size: namesBytes})
		w, _ := zlib.NewWriterLevel(&names, zlib.BestSpeed)
		zeros := make([]byte, 1<<20)
		for range namesBytes >> 20 {
			w.Write(zeros)
		}
		w.Close()
		const programAt, sectionsAt, loaderAt = 64, 64 + 56, 64 + 56 + 2*64
		var file bytes.Buffer
		for _, part := range []any{
			elf.Header64{
				Ident: [16]byte{0x7f, 'E', 'L', 'F', byte(elf.ELFCLASS64), byte(elf.ELFDATA2LSB), 1}, Version: 1,
				Phoff: programAt, Phentsize: 56, Phnum: 1, Shoff: sectionsAt, Shentsize: 64, Shnum: 2, Shstrndx: 1,
			},
			elf.Prog64{Type: uint32(elf.PT_INTERP), Off: loaderAt, Filesz: uint64(len(loader))},
			elf.Section64{},
			elf.Section64{Type: uint32(elf.SHT_STRTAB), Flags: uint64(elf.SHF_COMPRESSED), Off: loaderAt + uint64(len(loader)), Size: uint64(names.Len())},
			[]byte(loader), names.Bytes(),
		} {
			binary.Write(&file, binary.LittleEndian, part)
		}
		path := filepath.Join(t.TempDir(), "program")
		os.WriteFile(path, file.Bytes(), 0o600)
		program, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer program.Close()
		if got, _ := interpreterOf(program); got != loader {
			t.Errorf("got the loader %q", got)
		}
	})
}
