package sets

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/backup/targets"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The entries of a repository: see "Repository Layout" in restic's doc/design.rst.
const (
	configFile   = "config"
	keysDir      = "keys"
	dataDir      = "data"
	indexDir     = "index"
	snapshotsDir = "snapshots"
	locksDir     = "locks"
)

// nodeUser is the user name that marks the key for nodes.
const nodeUser = "warren-node"

// Repository returns what a node needs to add a snapshot to a repository. It creates a missing
// repository, which takes some seconds. Concurrent calls must be for different repositories.
func (w *Writer) Repository(ctx context.Context, name string) (*warrenv1.RepositoryAccess, error) {
	if !repositoryName.MatchString(name) {
		return nil, targets.Finalf("a repository cannot have the name %q", name)
	}
	_, err := w.tree.ReadFile(ctx, w.path(repositoriesDir, name, configFile), maxKeyBytes)
	if errors.Is(err, targets.ErrMissing) {
		err = w.create(ctx, name)
	}
	if err == nil {
		err = w.checkFiles(ctx, name)
	}
	if err != nil {
		return nil, err
	}
	for _, b := range w.records {
		for _, part := range b.GetParts() {
			if part.GetRepository() == name && !isFuture(b, time.Now()) {
				access, err := w.access(ctx, name, part.GetSnapshot())
				if errors.Is(err, targets.ErrMissing) { // restic would fail for a missing parent
					return w.access(ctx, name, "")
				}
				return access, err
			}
		}
	}
	return w.access(ctx, name, "")
}

// Repository returns what a node needs to restore a part of the backup.
func (b *Backup) Repository(ctx context.Context, part *warrenv1.BackupPart) (*warrenv1.RepositoryAccess, error) {
	access, err := b.access(ctx, part.GetRepository(), part.GetSnapshot())
	if errors.Is(err, targets.ErrMissing) {
		err = fmt.Errorf("backup %s is damaged (%w): choose another backup", b.Record.GetId(), err)
	}
	return access, forUser(err)
}

// access finds the nodes' key of a repository, and checks that the snapshot exists, if one is given.
func (s *set) access(ctx context.Context, name, snapshot string) (*warrenv1.RepositoryAccess, error) {
	if snapshot != "" {
		if _, err := s.tree.ReadFile(ctx, s.path(repositoriesDir, name, snapshotsDir, snapshot), maxRecordBytes); err != nil {
			return nil, err
		}
	}
	keys, err := s.tree.List(ctx, s.path(repositoriesDir, name, keysDir), false)
	if err != nil {
		return nil, err
	}
	for _, f := range slices.DeleteFunc(keys, isForeign) {
		user, known := s.key.users.Load(f.Name)
		if !known {
			text, err := s.tree.ReadFile(ctx, s.path(repositoriesDir, name, keysDir, f.Name), maxKeyBytes)
			if err != nil {
				return nil, err
			}
			var key struct{ Username string }
			if json.Unmarshal(text, &key) != nil {
				continue
			}
			user = key.Username
			s.key.users.Store(f.Name, user)
		}
		if user == nodeUser {
			return &warrenv1.RepositoryAccess{
				Name: name, Password: s.key.derive(repositoriesDir, name), KeyId: f.Name, Snapshot: snapshot, TemporaryCache: s.source.temporary,
			}, nil
		}
	}
	return nil, s.lacks(name, "the key of the user "+nodeUser)
}

func (s *set) lacks(repository, what string) error {
	return targets.Finalf("%s/%s/%s lacks %s: put it back, or move this folder away to begin again",
		s.location(), repositoriesDir, repository, what)
}

// isForeign reports whether a file in a folder of a repository is not a complete file of restic.
func isForeign(f targets.File) bool {
	return f.Incomplete != "" || !fs.ValidPath(f.Name) || !digestName.MatchString(path.Base(f.Name))
}

// create makes a repository in a temporary folder, and copies it to the target. The file config is
// copied last, so a repository that has it also has both keys.
func (w *Writer) create(ctx context.Context, name string) error {
	dir, err := tempDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := w.store.initialize(ctx, dir, w.key.passphrase, w.key.derive(repositoriesDir, name)); err != nil {
		return fmt.Errorf("create the repository %s: %w", name, err)
	}
	top := w.path(repositoriesDir, name)
	left, err := w.tree.List(ctx, top, true)
	if err := cmp.Or(err, w.store.o.Leading(ctx)); err != nil {
		return err
	}
	if slices.ContainsFunc(left, func(f targets.File) bool { return f.Name == configFile && f.Incomplete == "" }) {
		return nil // another backup was faster
	}
	left = slices.DeleteFunc(left, isForeign)
	if slices.ContainsFunc(left, func(f targets.File) bool { return path.Dir(f.Name) != keysDir }) {
		return w.lacks(name, "the file "+configFile)
	}
	for _, key := range left { // of an interrupted attempt; restic would try them with the new config
		if err := w.remove(ctx, key.In(top)); err != nil {
			return err
		}
	}
	keys, err := fs.Glob(os.DirFS(dir), keysDir+"/*")
	if err != nil {
		return err
	}
	for _, file := range append(keys, configFile) {
		content, err := os.ReadFile(filepath.Join(dir, file))
		if err == nil {
			err = w.tree.Create(ctx, top+"/"+file, content)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// initialize creates a repository with two keys in a local folder.
func (s *Store) initialize(ctx context.Context, dir, passphrase, password string) error {
	if err := s.creating.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.creating.Release(1)
	c := child{env: []string{"RESTIC_REPOSITORY=" + dir, "RESTIC_PASSWORD_FILE=" + firstSecret}, secrets: []string{passphrase, password}}
	if err := c.run(ctx, "init", "--no-cache"); err != nil {
		return err
	}
	return c.run(ctx, "key", "add", "--no-cache", "--user", nodeUser, "--new-password-file", secondSecret)
}
