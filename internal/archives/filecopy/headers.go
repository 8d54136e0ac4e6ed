package filecopy

import (
	"archive/tar"
	"io"

	"github.com/cuemby/warren/internal/inputlimit"
)

// The code that extracts an archive keeps the headers of folders until the end, and one header can have
// 1 MiB. Each folder may use freeHeaderBytes, which it also needs on the disk. maxHeaderBytes limits what
// all folders use in addition.
const (
	freeHeaderBytes = 4 << 10
	maxHeaderBytes  = 32 << 20
)

// Types of entries that only GNU tar writes.
const (
	typeGNULabel  = 'V' // the name of the archive, from --label
	typeGNUFolder = 'D' // a folder with the list of its files, from --listed-incremental
)

// reader is a tar.Reader that limits the size of the headers of all folders together.
type reader struct {
	*tar.Reader
	in    countingReader
	extra int64 // see maxHeaderBytes
}

// newReader returns a reader of an archive.
func newReader(from io.Reader) *reader {
	r := &reader{in: countingReader{Reader: from}}
	r.Reader = tar.NewReader(&r.in)
	return r
}

// Next is like tar.Reader.Next.
func (r *reader) Next() (*tar.Header, error) {
	before := r.in.count
	h, err := r.Reader.Next()
	if err == nil && (h.Typeflag == tar.TypeDir || h.Typeflag == typeGNUFolder) {
		// The count can include a previous file that the caller has skipped. Package tar reads at most
		// 1 MiB for each of three kinds of extended headers.
		size := min(r.in.count-before, 3<<20)
		if r.extra += max(0, size-freeHeaderBytes); r.extra > maxHeaderBytes {
			return nil, inputlimit.TooLarge("the metadata of the folders", maxHeaderBytes)
		}
		h.Typeflag = tar.TypeDir
		_, err = io.Copy(io.Discard, r.Reader) // the list of files must not count as the next header
	}
	return h, err
}

type countingReader struct {
	io.Reader
	count int64
}

// Read implements io.Reader.
func (r *countingReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.count += int64(n)
	return n, err
}
