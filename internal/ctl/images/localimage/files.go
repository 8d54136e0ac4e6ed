package localimage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// maxDocument is the largest manifest or configuration that is read. Registries accept manifests of at
// least 4 MiB.
const maxDocument = 8 << 20

// file is one file of an image: a file of an archive or a folder, or a blob in containerd's store.
type file struct {
	// size is -1 if it is not known.
	size int64
	// open returns the content from an offset. It is nil if the content was left out because the cluster
	// has it.
	open func(ctx context.Context, from int64) (io.ReadCloser, error)
	// layer is set if the file is an uncompressed layer that was compressed while it was read.
	layer *layer
}

// files contains the files of an image by their path, such as index.json or blobs/sha256/….
type files map[string]*file

// blobPath returns the path of a blob in an OCI image layout.
func blobPath(digest v1.Hash) string { return path.Join("blobs", digest.Algorithm, digest.Hex) }

// read returns the content of a small file.
func (f files) read(ctx context.Context, name string) ([]byte, error) {
	found := f[name]
	if found == nil || found.open == nil {
		return nil, fmt.Errorf("%s: %w", name, fs.ErrNotExist)
	}
	r, err := found.open(ctx, 0)
	if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(io.LimitReader(r, maxDocument+1))
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	if len(content) > maxDocument {
		return nil, fmt.Errorf("%s is larger than %d MiB", name, maxDocument>>20)
	}
	return content, nil
}

// inMemory returns a file with the given content.
func inMemory(content []byte) *file {
	return &file{size: int64(len(content)), open: func(_ context.Context, from int64) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(content[min(from, int64(len(content))):])), nil
	}}
}

// section returns a file that is a part of an open file. Several goroutines can read it at the same
// time.
func section(in io.ReaderAt, start, size int64) *file {
	return &file{size: size, open: func(_ context.Context, from int64) (io.ReadCloser, error) {
		return io.NopCloser(io.NewSectionReader(in, start+from, max(size-from, 0))), nil
	}}
}

// folder returns the files of an OCI image layout in a folder.
func folder(root string) (files, error) {
	all := files{}
	err := filepath.WalkDir(root, func(at string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := os.Stat(at) // the blobs may be links to a shared folder
		if err != nil || !info.Mode().IsRegular() {
			return err
		}
		name, err := filepath.Rel(root, at)
		if err != nil {
			return err
		}
		all[filepath.ToSlash(name)] = &file{size: info.Size(), open: func(_ context.Context, from int64) (io.ReadCloser, error) {
			f, err := os.Open(at)
			if err != nil {
				return nil, err
			}
			if _, err := f.Seek(from, io.SeekStart); err != nil {
				return nil, errors.Join(err, f.Close())
			}
			return f, nil
		}}
		return nil
	})
	return all, err
}

// scratch creates temporary files. It deletes them at the end, and closes the files that it reads.
type scratch struct{ temporary, read []*os.File }

// create returns a new temporary file. On Linux and macOS the file has no name, so that nothing is left
// if the process is killed.
func (s *scratch) create() (*os.File, error) {
	dir := os.Getenv("TMPDIR")
	if dir == "" {
		// An image can be larger than the memory, and /tmp is in memory on some systems.
		if info, err := os.Stat("/var/tmp"); err == nil && info.IsDir() {
			dir = "/var/tmp"
		}
	}
	f, err := os.CreateTemp(dir, "warrenctl-image-")
	if err != nil {
		return nil, err
	}
	_ = os.Remove(f.Name()) // Windows refuses this until the file is closed
	s.temporary = append(s.temporary, f)
	return f, nil
}

func (s *scratch) close() {
	for _, f := range s.read {
		_ = f.Close()
	}
	for _, f := range s.temporary {
		_ = f.Close()
		_ = os.Remove(f.Name())
	}
	s.read, s.temporary = nil, nil
}
