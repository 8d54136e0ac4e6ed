package localimage

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/klauspost/compress/zstd"

	"github.com/cuemby/warren/internal/inputlimit"
)

// archived returns the files of an archive that permits random access. It reads only the headers.
func archived(ctx context.Context, archive *os.File) (files, error) {
	all, links := files{}, map[string]string{}
	for reader := tar.NewReader(archive); ; {
		header, err := reader.Next() // it skips the content with Seek
		if errors.Is(err, io.EOF) {
			break
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return nil, err
		}
		if header.Typeflag == tar.TypeReg {
			start, err := archive.Seek(0, io.SeekCurrent)
			if err != nil {
				return nil, err
			}
			all[path.Clean(header.Name)] = section(archive, start, header.Size)
		} else {
			addLink(links, header)
		}
	}
	return all.linked(links), nil
}

// addLink records a link. The archives of Docker before version 25 contain links, because several
// images can share a layer.
func addLink(links map[string]string, header *tar.Header) {
	name := path.Clean(header.Name)
	switch header.Typeflag {
	case tar.TypeSymlink:
		links[name] = path.Join(path.Dir(name), header.Linkname)
	case tar.TypeLink:
		links[name] = path.Clean(header.Linkname)
	}
}

// linked adds the targets of links. A link to another link is not followed: no program writes them.
func (f files) linked(links map[string]string) files {
	for name, target := range links {
		if found := f[target]; found != nil {
			f[name] = found
		}
	}
	return f
}

// maxWindow limits the memory that an archive in zstd can demand. The command zstd has the same limit.
const maxWindow = 128 << 20

// decompressed copies an archive to a temporary file, without its compression.
func (s *scratch) decompressed(ctx context.Context, archive io.Reader) (*os.File, error) {
	buffered := bufio.NewReaderSize(archive, 1<<20)
	head, err := buffered.Peek(headBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	var content io.Reader = buffered
	switch formatOf(head) {
	case gzipped:
		if content, err = gzip.NewReader(buffered); err != nil {
			return nil, err
		}
	case zstandard:
		decoder, err := zstd.NewReader(buffered, zstd.WithDecoderMaxWindow(maxWindow))
		if err != nil {
			return nil, err
		}
		defer decoder.Close()
		content = decoder
	}
	to, err := s.create()
	if err == nil {
		_, err = io.Copy(to, interruptible{ctx, content})
	}
	if errors.Is(err, zstd.ErrWindowSizeExceeded) {
		err = inputlimit.TooLarge("the window of the archive's compression", maxWindow)
	}
	if err == nil {
		_, err = to.Seek(0, io.SeekStart)
	}
	return to, err
}

// smallBytes is the size up to which a file of a stream stays in memory.
const smallBytes = 256 << 10

// streamed reads the output of `docker save` or `podman save`. It copies only what the cluster does not
// have, and compresses uncompressed layers.
func (s *scratch) streamed(ctx context.Context, archive io.Reader, cluster Cluster, progress func(read int64)) (files, error) {
	all, links := files{}, map[string]string{}
	read := &reporter{from: interruptible{ctx, archive}, report: progress}
	for reader := tar.NewReader(read); ; {
		header, err := reader.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if header.Typeflag != tar.TypeReg {
			addLink(links, header)
			continue
		}
		name := path.Clean(header.Name)
		if all[name], err = s.receive(ctx, name, header.Size, reader, cluster); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return all.linked(links), nil
}

// receive reads one file of a stream.
func (s *scratch) receive(ctx context.Context, name string, size int64, content io.Reader, cluster Cluster) (*file, error) {
	if size <= smallBytes {
		all, err := io.ReadAll(content)
		return inMemory(all), err
	}
	buffered := bufio.NewReaderSize(content, 1<<20)
	head, err := buffered.Peek(headBytes)
	if err != nil {
		return nil, err
	}
	format := formatOf(head)
	if digest, named := digestIn(name); named {
		switch format {
		case plain:
			has, err := cluster.Layer(ctx, digest)
			if err != nil {
				return nil, err
			}
			if has != nil {
				return &file{size: size, layer: &layer{Descriptor: *has, diffID: digest}}, nil
			}
		case gzipped, zstandard:
			if has, err := cluster.Has(ctx, digest); err != nil || has {
				return &file{size: size}, err
			}
		}
	}
	if format == plain {
		compressed, err := s.compress(ctx, buffered)
		return &file{size: size, layer: compressed}, err
	}
	to, err := s.create()
	if err == nil {
		_, err = io.Copy(to, buffered)
	}
	return section(to, 0, size), err
}

// digestIn returns the digest that the name of a file contains, such as blobs/sha256/HEX or HEX.tar.
// Names of other files can look the same: Docker before version 25 names folders, but no files, after
// other digests.
func digestIn(name string) (digest v1.Hash, found bool) {
	digest = v1.Hash{Algorithm: "sha256", Hex: strings.TrimSuffix(path.Base(name), ".tar")}
	_, err := v1.NewHash(digest.String())
	return digest, err == nil
}

// reporter reports how many bytes were read.
type reporter struct {
	from   io.Reader
	read   int64
	report func(read int64)
}

// Read implements io.Reader.
func (r *reporter) Read(b []byte) (int, error) {
	n, err := r.from.Read(b)
	r.read += int64(n)
	r.report(r.read)
	return n, err
}

// digestOf returns the digest of a file's content.
func digestOf(ctx context.Context, f *file) (v1.Hash, error) {
	content, err := f.open(ctx, 0)
	if err != nil {
		return v1.Hash{}, err
	}
	defer content.Close()
	h := sha256.New()
	_, err = io.Copy(h, interruptible{ctx, content})
	return sum(h), err
}

// openFile returns the files of an image that is in a file or a folder. The name - stands for stdin.
func (s *scratch) openFile(ctx context.Context, name string, stdin io.Reader) (files, error) {
	if name == "-" {
		copied, err := s.decompressed(ctx, stdin)
		if err != nil {
			return nil, err
		}
		return archived(ctx, copied)
	}
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		return folder(filepath.Clean(name))
	}
	archive, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	s.read = append(s.read, archive)
	head := make([]byte, headBytes)
	n, err := io.ReadFull(archive, head)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if _, err := archive.Seek(0, io.SeekStart); err != nil { // a pipe
		all, err := s.decompressed(ctx, io.MultiReader(strings.NewReader(string(head[:n])), archive))
		if err != nil {
			return nil, err
		}
		return archived(ctx, all)
	}
	if f := formatOf(head[:n]); f == gzipped || f == zstandard {
		if archive, err = s.decompressed(ctx, archive); err != nil {
			return nil, err
		}
	}
	return archived(ctx, archive)
}
