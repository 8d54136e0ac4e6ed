package filecopy

import (
	"archive/tar"
	"io/fs"
	"os"
)

// On Windows, only warrenctl copies files. It copies only their contents and times there: no
// attributes, links or holes.

const openFlags = 0

func stateOf(info fs.FileInfo) fileState { return fileState{links: 1, diskBytes: info.Size()} }

func addXattrs(*tar.Header, *os.File) error { return nil }

func setXattr(*os.File, string, string) error { return nil }

func dataParts(_ *os.File, size int64) (parts, error) { return parts{{0, size}}, nil }
