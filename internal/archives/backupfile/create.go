package backupfile

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
)

// ErrExists means that a file with this name exists.
var ErrExists = errors.New("the file exists: choose another name, or overwrite it with --force")

// Writer writes a backup file. Call Commit or Abort at the end.
type Writer struct {
	to    io.Writer // encrypts if there is a passphrase
	inner io.WriteCloser
	sum   hash.Hash
	size  int64

	file  *os.File // nil if the backup goes to a stream
	path  string
	force bool
}

// Create starts a backup in a file that only its owner can read. If the file exists and force is
// not set, it returns ErrExists. If there is a passphrase, the backup is encrypted.
func Create(path string, force bool, passphrase string) (*Writer, error) {
	w := &Writer{path: path, force: force}
	if err := w.free(); err != nil {
		return nil, err
	}
	file, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*") // with mode 0600
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", path, err)
	}
	w.file = file
	if err := w.begin(file, passphrase); err != nil {
		return nil, errors.Join(err, w.Abort())
	}
	return w, nil
}

// Stream starts a backup that goes to a stream, such as standard output, instead of a file.
func Stream(to io.Writer, passphrase string) (*Writer, error) {
	w := &Writer{}
	return w, w.begin(to, passphrase)
}

func (w *Writer) begin(to io.Writer, passphrase string) error {
	w.sum = sha256.New()
	w.to = io.MultiWriter(to, w.sum, (*counter)(&w.size))
	if passphrase == "" {
		return nil
	}
	var err error
	if w.inner, err = Encrypt(w.to, passphrase, DefaultWork); err != nil {
		return err
	}
	w.to = w.inner
	return nil
}

// free returns an error if the name of the backup is already taken. An existing file is allowed if
// force is set, because the backup then replaces it. Anything else, such as a folder, is never
// allowed.
func (w *Writer) free() error {
	info, err := os.Lstat(w.path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("write %s: %w", w.path, err)
	case !info.Mode().IsRegular():
		return fmt.Errorf("write %s: this path exists and is not a regular file", w.path)
	case !w.force:
		return fmt.Errorf("write %s: %w", w.path, ErrExists)
	}
	return nil
}

// Write implements io.Writer.
func (w *Writer) Write(b []byte) (int, error) { return w.to.Write(b) }

// Commit gives the file its final name after its content is safely on the disk.
func (w *Writer) Commit() error {
	if w.inner != nil {
		if err := w.inner.Close(); err != nil {
			return errors.Join(fmt.Errorf("encrypt the backup: %w", err), w.Abort())
		}
	}
	if w.file == nil {
		return nil
	}
	err := errors.Join(w.file.Sync(), w.file.Close())
	if err == nil {
		err = w.free()
	}
	if err == nil {
		err = os.Rename(w.file.Name(), w.path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", w.path, err), os.Remove(w.file.Name()))
	}
	return syncDir(filepath.Dir(w.path))
}

// Abort deletes the incomplete backup file.
func (w *Writer) Abort() error {
	if w.file == nil {
		return nil
	}
	_ = w.file.Close() // the content is deleted anyway
	return os.Remove(w.file.Name())
}

// Size returns the number of bytes written.
func (w *Writer) Size() int64 { return w.size }

// Sum returns the SHA-256 of the written bytes in the format of sha256sum.
func (w *Writer) Sum() string { return hex.EncodeToString(w.sum.Sum(nil)) }

// counter counts the bytes that are written to it.
type counter int64

// Write implements io.Writer.
func (c *counter) Write(b []byte) (int, error) {
	*c += counter(len(b))
	return len(b), nil
}

// syncDir makes a rename durable. Windows has no such function.
func syncDir(path string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
