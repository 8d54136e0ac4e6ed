package filecopy

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"path"
	"strconv"
)

type part struct{ offset, length int64 }

// parts are the parts of a sparse file that contain data, in order.
type parts []part

// full reports whether the parts cover the whole file, so that the file has no holes.
func (p parts) full(size int64) bool { return len(p) == 1 && p[0] == part{0, size} }

// maxParts limits how many parts of one file an archive has. Go's tar.Reader reads at most 1 MiB of
// the list of parts, and a part needs up to 40 bytes. Databases that compress their pages create
// files with a hole in every page.
const maxParts = 1<<20/40 - 1

// readable returns at most maxParts parts. To do so, it treats some of the smallest holes as data.
func (p parts) readable() parts {
	for hole := int64(4 << 10); len(p) > maxParts; hole *= 2 {
		joined, surplus := p[:1], len(p)-maxParts
		for _, next := range p[1:] {
			last := &joined[len(joined)-1]
			if surplus > 0 && next.offset-last.offset-last.length <= hole {
				last.length = next.offset + next.length - last.offset
				surplus--
			} else {
				joined = append(joined, next)
			}
		}
		p = joined
	}
	return p
}

// isSparse reports whether the file of an entry has holes.
func isSparse(h *tar.Header) bool {
	return h.Typeflag == tar.TypeGNUSparse || h.PAXRecords[sparsePrefix+"major"] != "" || h.PAXRecords[sparsePrefix+"map"] != ""
}

const (
	blockBytes   = 512 // of a tar archive
	sparsePrefix = "GNU.sparse."
)

// sparse writes a file with holes in GNU tar's format 1.0 for sparse files: the contents begin with
// a list of the parts. Go's tar.Writer cannot write this format, and drops the PAX records of this
// format. So sparse lets tar.Writer create the header with other keys of the same length, and then
// replaces these keys.
func (w *Writer) sparse(ctx context.Context, h *tar.Header, file *os.File, data parts) error {
	if end := len(data) - 1; end < 0 || data[end].offset+data[end].length < h.Size {
		data = append(data, part{h.Size, 0}) // without this part, GNU tar leaves out the last hole
	}
	list := fmt.Appendln(nil, len(data))
	size := int64(0)
	for _, d := range data {
		list = fmt.Appendf(list, "%d\n%d\n", d.offset, d.length)
		size += d.length
	}
	list = append(list, make([]byte, padding(int64(len(list))))...)
	key := rand.Text()[:len(sparsePrefix)-1] + "."
	entry := *h
	entry.PAXRecords = maps.Clone(h.PAXRecords)
	if entry.PAXRecords == nil {
		entry.PAXRecords = map[string]string{}
	}
	entry.PAXRecords[key+"major"], entry.PAXRecords[key+"minor"] = "1", "0"
	entry.PAXRecords[key+"name"], entry.PAXRecords[key+"realsize"] = h.Name, strconv.FormatInt(h.Size, 10)
	entry.Name = path.Join(path.Dir(h.Name), "GNUSparseFile.0", path.Base(h.Name))
	entry.Size = int64(len(list)) + size
	var head bytes.Buffer
	if err := tar.NewWriter(&head).WriteHeader(&entry); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	// From here on, this method writes to the archive without tar.Writer. So it must itself fill
	// the last block with zeros.
	for _, b := range [][]byte{bytes.ReplaceAll(head.Bytes(), []byte(key), []byte(sparsePrefix)), list} {
		if _, err := w.Out.Write(b); err != nil {
			return err
		}
	}
	for _, d := range data {
		if err := w.copyPart(ctx, w.Out, file, d); err != nil {
			return err
		}
	}
	_, err := w.Out.Write(make([]byte, padding(size)))
	return err
}

// padding returns how many bytes are missing to complete the last block.
func padding(n int64) int64 { return -n & (blockBytes - 1) }
