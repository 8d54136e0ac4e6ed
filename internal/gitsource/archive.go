package gitsource

import (
	"archive/tar"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
)

// The limits for the fetched folders of a commit. The units' temporary file systems are twice as large.
const (
	MaxBytes = 200 << 20
	MaxFiles = 20_000
)

var errTooLarge = fmt.Errorf("the fetched files are limited to %d MiB and %d files: choose smaller folders with --path",
	MaxBytes>>20, MaxFiles)

// lackKey is the PAX record that says why the archive lacks the content of a path.
const lackKey = "WARREN.lack"

// Lacking returns the entry for a path whose content is not available. This is an error only if the
// stack uses the path. `why` continues a sentence that starts with the path.
func Lacking(name, why string) *tar.Header {
	return &tar.Header{Typeflag: tar.TypeReg, Name: name, PAXRecords: map[string]string{lackKey: why}}
}

type entry struct {
	*tar.Header
	local string
}

// list returns the files and links of the checkout.
func (c clone) list() (all []entry, err error) {
	top, size := c.path("files"), int64(0)
	for _, name := range c.Paths {
		if info, err := os.Lstat(filepath.Join(top, name)); err != nil || !info.IsDir() {
			return nil, refusedError{fmt.Errorf("the commit has no folder %s: add it, or change --path", name)}
		}
	}
	err = filepath.Walk(top, func(local string, info fs.FileInfo, err error) error {
		if err != nil || local == top {
			return err
		}
		h, err := describe(local, local[len(top)+1:], info)
		if h == nil {
			return err
		}
		all, size = append(all, entry{h, local}), size+h.Size
		switch {
		case len(all) > MaxFiles:
			return refusedError{fmt.Errorf("the commit has too many files: %w", errTooLarge)}
		case size > MaxBytes:
			return refusedError{fmt.Errorf("the commit's files are too large: %w", errTooLarge)}
		}
		return err
	})
	return all, err
}

// describe returns the entry for a path of the checkout, or nil for an ordinary folder.
func describe(local, name string, info fs.FileInfo) (*tar.Header, error) {
	switch {
	case info.IsDir():
		if inside, err := os.ReadDir(local); err != nil || len(inside) > 0 {
			return nil, err
		}
		// Git has no other empty folders.
		return Lacking(name, "is a submodule or part of one, which Warren does not fetch: commit its files, or put them into an image"), nil
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := os.Readlink(local)
		return &tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target}, err
	case info.Size() < 1024: // the limit for pointer files in the specification of Git LFS
		if content, _ := os.ReadFile(local); bytes.HasPrefix(content, []byte("version https://git-lfs.github.com/spec/")) {
			return Lacking(name, "is in Git LFS, which Warren does not fetch: commit the file itself, or put it into an image"), nil
		}
	}
	return &tar.Header{Typeflag: tar.TypeReg, Name: name, Size: info.Size(), Mode: int64(info.Mode().Perm())}, nil
}

func pack(files []entry, out io.Writer) error {
	archive := tar.NewWriter(out)
	for _, e := range files {
		if err := archive.WriteHeader(e.Header); err != nil {
			return err
		}
		if e.Size == 0 {
			continue
		}
		file, err := os.Open(e.local)
		if err != nil {
			return err
		}
		_, err = io.Copy(archive, file)
		if err := errors.Join(err, file.Close()); err != nil {
			return err
		}
	}
	return archive.Close()
}

// Unpack writes an archive with this number of entries to a folder. It returns the reasons that were
// given to Lacking, by path.
func Unpack(in io.Reader, entries int, dir string) (lacking map[string]string, err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	archive, lacking := tar.NewReader(in), map[string]string{}
	for range entries {
		h, err := archive.Next()
		if err == nil {
			err = root.MkdirAll(path.Dir(h.Name), 0o755)
		}
		switch {
		case err != nil:
		case h.PAXRecords[lackKey] != "":
			lacking[h.Name] = h.PAXRecords[lackKey]
		case h.Typeflag == tar.TypeSymlink:
			err = root.Symlink(h.Linkname, h.Name)
		default:
			err = writeFile(root, h, archive)
		}
		if errors.Is(err, fs.ErrExist) {
			lacking[h.Name] = "is in the repository both with and without .age: delete one of the files"
			err = root.RemoveAll(h.Name)
		}
		if err != nil {
			return nil, fmt.Errorf("receive the commit's files: %w", err)
		}
	}
	return lacking, nil
}

func writeFile(root *os.Root, h *tar.Header, content io.Reader) error {
	mode := fs.FileMode(0o644) // Git knows only two modes
	if h.Mode&0o100 != 0 {
		mode = 0o755
	}
	file, err := root.OpenFile(h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	return cmp.Or(err, file.Close())
}
