package compose

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
)

// copies contains copies of the files that other files include or extend. compose-go reads such
// files only from the disk, and would misread some of them: see reader.converted. It is the
// resource loader that gives compose-go the content as the reader has understood it.
type copies struct {
	files map[string]*file // by path
	dir   string           // of the copies
}

var _ loader.ResourceLoader = (*copies)(nil)

// link changes a value that names other files, so that compose-go reads their copies.
type link func(*copies) error

// copyFiles creates the folder for the copies, and applies the links. The caller must call remove.
func (r *reader) copyFiles() (*copies, error) {
	dir, err := os.MkdirTemp("", "warrenctl-")
	if err != nil {
		return nil, err
	}
	c := &copies{files: r.files, dir: dir}
	for _, apply := range r.links {
		if err := apply(c); err != nil {
			c.remove()
			return nil, err
		}
	}
	return c, nil
}

func (c *copies) remove() { _ = os.RemoveAll(c.dir) }

// write creates a file that only the user can read, and returns its path.
func (c *copies) write(content []byte) (string, error) {
	f, err := os.CreateTemp(c.dir, "")
	if err != nil {
		return "", err
	}
	_, err = f.Write(content)
	return f.Name(), errors.Join(err, f.Close())
}

// Accept implements loader.ResourceLoader.
func (c *copies) Accept(path string) bool { return c.files[path] != nil }

// Load implements loader.ResourceLoader. It always returns the same path for a file, because
// compose-go finds cycles by the paths.
func (c *copies) Load(_ context.Context, path string) (string, error) {
	f := c.files[path]
	if f.copied != "" {
		return f.copied, nil
	}
	content, err := f.content()
	if err != nil {
		return "", err
	}
	f.copied, err = c.write(content)
	return f.copied, err
}

// Dir implements loader.ResourceLoader.
func (c *copies) Dir(path string) string { return filepath.Dir(path) }

// linkExtended returns the link for the key extends.file.
func linkExtended(value *entry, path string) link {
	return func(*copies) error { return value.replace(literal(path)) }
}

// linkIncluded returns the link for an item of the key include. Its files have the given paths, dir
// is their project directory, and envFiles are the paths of their files of variables.
func (r *reader) linkIncluded(item *entry, paths []string, dir string, envFiles []string) link {
	return func(c *copies) error {
		included := map[string]any{"project_directory": literal(dir)}
		files, variables := []string{}, []string{"/dev/null"} // without it, compose-go would read .env itself
		for _, path := range paths {
			files = append(files, literal(path))
		}
		for _, path := range envFiles {
			text, err := r.text(path)
			if err != nil {
				continue // readVariables has reported the error
			}
			copied, err := c.write([]byte(text + "\n")) // see reader.env
			if err != nil {
				return err
			}
			variables = append(variables, literal(copied))
		}
		included["path"], included["env_file"] = files, variables
		return item.replace(included)
	}
}

// literal returns a text in which compose-go replaces no variables.
func literal(text string) string { return strings.ReplaceAll(text, "$", "$$") }
