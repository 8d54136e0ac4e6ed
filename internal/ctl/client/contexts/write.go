package contexts

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"software.sslmate.com/src/go-pkcs12"
)

// Draft is a context file whose content is not known yet. `user create` creates the draft before
// the user: if the user were created first and the file could not be written, the user's key would
// be lost.
type Draft struct {
	path  string
	force bool
	temp  *os.File
}

// NewDraft creates a draft. If the file exists, NewDraft returns fs.ErrExist unless force is set.
func NewDraft(path string, force bool) (*Draft, error) {
	if err := vacant(path, force); err != nil {
		return nil, err
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*") // with mode 0600
	if err != nil {
		return nil, fmt.Errorf("create the context file %s: %w", path, err)
	}
	return &Draft{path, force, f}, nil
}

func vacant(path string, force bool) error {
	_, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && force:
		return nil
	case err == nil:
		return fmt.Errorf("%s: %w: choose another file, or replace this file with --force", path, fs.ErrExist)
	}
	return err
}

// Commit writes the context and gives the file its final name.
func (d *Draft) Commit(c *Context) error {
	defer d.Discard()
	text, err := c.Encode()
	if err != nil {
		return err
	}
	return d.write(text)
}

func (d *Draft) write(text []byte) error {
	_, err := d.temp.Write(text)
	if err = errors.Join(err, d.temp.Sync(), d.temp.Close()); err == nil {
		err = d.place()
	}
	if err != nil {
		return fmt.Errorf("write the context file %s: %w", d.path, err)
	}
	return nil
}

// place gives the file its final name. Without force it creates a hard link, which fails if another
// program has created the file in the meantime. On a file system without hard links, it checks for
// an existing file first.
func (d *Draft) place() error {
	if d.force {
		return os.Rename(d.temp.Name(), d.path)
	}
	err := os.Link(d.temp.Name(), d.path)
	if err == nil || errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := vacant(d.path, false); err != nil {
		return err
	}
	return os.Rename(d.temp.Name(), d.path)
}

// Discard deletes a draft that was not committed.
func (d *Draft) Discard() {
	_ = d.temp.Close() // may already be closed
	_ = os.Remove(d.temp.Name())
}

// WriteFile writes a context file that only its owner can read. It returns the same errors as
// NewDraft.
func WriteFile(path string, c *Context, force bool) error {
	d, err := NewDraft(path, force)
	if err != nil {
		return err
	}
	return d.Commit(c)
}

// WriteDockerFile is like WriteFile, for a file that `docker context import` reads.
func WriteDockerFile(path, name string, c *Context, force bool) error {
	text, err := c.Docker(name)
	if err != nil {
		return err
	}
	d, err := NewDraft(path, force)
	if err != nil {
		return err
	}
	defer d.Discard()
	return d.write(text)
}

// WriteForBrowser is like WriteFile, but writes a file that browsers import. It returns the
// password that they ask for.
func WriteForBrowser(path string, c *Context, force bool) (password string, err error) {
	d, err := NewDraft(path, force)
	if err != nil {
		return "", err
	}
	defer d.Discard()
	// macOS 13 and older do not read files with newer algorithms. The random password has 130 bits,
	// so nobody can guess it, even with the fast key derivation of the old ones.
	password = rand.Text()
	file, err := pkcs12.LegacyDES.Encode(c.Credentials.Key(), c.Credentials.Certificate(), c.Credentials.Roots(), password)
	if err != nil {
		return "", fmt.Errorf("encode the certificate for browsers: %w", err)
	}
	return password, d.write(file)
}
