package sets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/backup/targets"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// pruner deletes the data that no backup record refers to. It can be interrupted at any moment.
type pruner struct {
	*Writer
	leadership context.Context
}

// removeSurely waits for the result of a deletion even if the prune is interrupted. Otherwise an index
// could disappear after the next backup has relied on it.
func (p pruner) removeSurely(ctx context.Context, f targets.File) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return p.remove(p.leadership, f)
}

func (p pruner) prune(ctx context.Context) error {
	if p.full.Load() { // the user may have chosen to keep fewer backups
		if err := p.forget(ctx); err != nil {
			return err
		}
	}
	if err := p.load(ctx); err != nil || p.unreadable != nil || len(p.records) == 0 {
		return cmp.Or(err, p.unreadable)
	}
	needed := map[string]bool{} // paths
	for _, b := range p.records {
		needed[p.path(recordsDir, b.GetId())] = true
		needed[p.path(contentDir, b.GetContent()+suffix)] = true
		for _, name := range b.GetBlobs() {
			needed[p.path(contentDir, name+suffix)] = true
		}
		for _, part := range b.GetParts() {
			needed[p.path(repositoriesDir, part.GetRepository())] = true
			needed[p.path(repositoriesDir, part.GetRepository(), snapshotsDir, part.GetSnapshot())] = true
		}
	}
	if p.committed != "" && !needed[p.path(recordsDir, p.committed)] {
		return fmt.Errorf("the list of files in %s lacks the backup that was just written", p.location())
	}
	entries, err := p.tree.List(ctx, p.path(repositoriesDir), false)
	if err != nil {
		return err
	}
	err = cmp.Or(
		p.sweep(ctx, p.path(recordsDir), func(string) bool { return false }),
		p.sweep(ctx, p.path(contentDir), func(name string) bool { return !needed[name] && strings.HasSuffix(name, suffix) }),
	)
	for _, entry := range entries { // a damaged repository must not let the others grow
		switch name, isDir := strings.CutSuffix(entry.Name, "/"); {
		case !isDir || !repositoryName.MatchString(name):
		case needed[p.path(repositoriesDir, name)]:
			err = cmp.Or(err, p.pruneRepository(ctx, name, needed))
		default:
			err = cmp.Or(err, p.removeRepository(ctx, p.path(repositoriesDir, name)))
		}
	}
	return err
}

// sweep deletes the incomplete files below a folder, and the files whose paths are unused.
func (p pruner) sweep(ctx context.Context, dir string, unused func(name string) bool) error {
	files, err := p.tree.List(ctx, dir, true)
	if err != nil {
		return err
	}
	return each(ctx, files, func(ctx context.Context, f targets.File) error {
		if f = f.In(dir); fs.ValidPath(f.Name) && (f.Incomplete != "" || unused(f.Name)) {
			return p.removeSurely(ctx, f)
		}
		return nil
	})
}

func (p pruner) pruneRepository(ctx context.Context, name string, needed map[string]bool) error {
	top := p.path(repositoriesDir, name)
	snapshots, err := p.tree.List(ctx, top+"/"+snapshotsDir, false)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(snapshots, func(f targets.File) bool { return needed[f.In(top+"/"+snapshotsDir).Name] }) {
		return p.lacks(name, "the content of the folder "+snapshotsDir)
	}
	access, err := p.access(ctx, name, "")
	if err != nil {
		return err
	}
	// `restic forget ID` would also just delete the file, but only if it is a valid snapshot.
	if err := p.sweep(ctx, top, func(name string) bool { return path.Dir(name) == top+"/"+snapshotsDir && !needed[name] }); err != nil {
		return err
	}
	if err = p.runRestic(ctx, access, "prune"); errors.Is(err, targets.ErrFull) {
		err = p.runRestic(ctx, access, "prune", "--max-repack-size=0") // only deletes
	} else if err != nil {
		_ = p.runRestic(ctx, access, "repair", "index") // the target may have lost files: see checkFiles
	}
	if err != nil {
		return fmt.Errorf("prune the repository %s: %w", name, err)
	}
	return nil
}

// runRestic runs a command that may delete files of a repository.
func (p pruner) runRestic(ctx context.Context, access *warrenv1.RepositoryAccess, args ...string) error {
	h := &server{set: p.set, repositories: []*warrenv1.RepositoryAccess{access}, put: p.putKnown, remove: p.removeSurely}
	return h.run(ctx, nil, args...)
}

// removeRepository deletes a repository. The order of the deletions ensures that a later backup can
// still use the repository if the prune is interrupted.
func (p pruner) removeRepository(ctx context.Context, top string) error {
	for _, entry := range []string{snapshotsDir, indexDir, dataDir, configFile, keysDir} {
		if err := p.sweep(ctx, top, func(name string) bool { return strings.HasPrefix(name+"/", top+"/"+entry+"/") }); err != nil {
			return err
		}
	}
	p.removeEmpty(ctx, top, 2)
	return nil
}

// removeEmpty deletes empty folders, up to a depth. They need almost no space, so it ignores errors.
func (p pruner) removeEmpty(ctx context.Context, dir string, depth int) {
	entries, _ := p.tree.List(ctx, dir, false)
	for _, entry := range entries {
		if name, isDir := strings.CutSuffix(entry.Name, "/"); isDir && depth > 0 && repositoryName.MatchString(name) {
			p.removeEmpty(ctx, dir+"/"+name, depth-1)
		}
	}
	_ = p.removeSurely(ctx, targets.File{Name: dir + "/"})
}
