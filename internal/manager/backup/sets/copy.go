package sets

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxEntryBytes limits the description of one file, which has 67 bytes for about each MiB of content.
const maxEntryBytes = 128 << 20

// missingFolder matches restic's errors about the path in a snapshot, which have no codes.
var missingFolder = regexp.MustCompile(`^restic: path .*: not (found|a directory)$`)

// Copy writes a tar archive with a file, a link or a folder of a part. The first entry of the archive
// has the last element of the path as its name. The output of a command is a single file.
func (b *Backup) Copy(ctx context.Context, part *warrenv1.BackupPart, name string, to io.Writer) error {
	wanted := path.Join("/data", path.Clean("/"+name))
	if part.GetMethod() == warrenv1.BackupMethod_BACKUP_METHOD_COMMAND {
		if wanted != "/data" && wanted != "/data/dump" {
			return refusal.NotPossible("the backup has the output of the backup command of service %s instead of files: "+
				"copy this output without --path", part.GetService())
		}
		wanted = "/dump"
	}
	access, err := b.Repository(ctx, part)
	if err != nil {
		return err
	}
	if err := b.store.copying.Acquire(ctx, 1); err != nil {
		return err
	}
	defer b.store.copying.Release(1)
	// `restic dump` prints no metadata of the entry itself, and refuses a link.
	parent := access.GetSnapshot() + ":" + path.Dir(wanted)
	var top *tar.Header
	err = b.readOutput(ctx, access, func(from io.Reader) (err error) {
		top, err = findEntry(from, path.Base(wanted))
		return err
	}, "cat", "tree", parent)
	if err != nil && !missingFolder.MatchString(err.Error()) {
		return forUser(fmt.Errorf("find %s in backup %s: %w", cmp.Or(name, "."), b.Record.GetId(), err))
	}
	if top == nil {
		return refusal.NotFound("backup %s has no file or folder %s: give a path relative to the top of the volume, "+
			"or choose another backup", b.Record.GetId(), name)
	}
	archive := tar.NewWriter(to)
	if err = archive.WriteHeader(top); err == nil && top.Typeflag != tar.TypeSymlink {
		err = b.readOutput(ctx, access, func(from io.Reader) error {
			if top.Typeflag == tar.TypeDir {
				return copyEntries(archive, tar.NewReader(from))
			}
			_, err := io.Copy(archive, from)
			return err
		}, "dump", parent, "/"+path.Base(wanted))
	}
	if err != nil {
		return forUser(err) // the archive must not look complete
	}
	return forUser(archive.Close())
}

// readOutput runs restic, and passes its output to `use`. Reads fail if restic does.
func (b *Backup) readOutput(ctx context.Context, access *warrenv1.RepositoryAccess, use func(io.Reader) error, args ...string) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	output, to := io.Pipe()
	defer output.Close()
	h := &server{set: b.set, repositories: []*warrenv1.RepositoryAccess{access}}
	running.Go(func() { to.CloseWithError(h.run(ctx, to, append(args, "--no-lock")...)) })
	if err := use(output); err != nil {
		return err
	}
	_, err := io.Copy(io.Discard, output)
	return err
}

func copyEntries(to *tar.Writer, from *tar.Reader) error {
	for {
		header, err := from.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = to.WriteHeader(header)
		}
		if err == nil {
			_, err = io.Copy(to, from)
		}
		if err != nil {
			return err
		}
	}
}

// findEntry returns the file, folder or link with a name, or nil. It reads the list of a folder, as
// "Trees and Data" in restic's doc/design.rst describes it.
func findEntry(list io.Reader, name string) (*tar.Header, error) {
	limited := &io.LimitedReader{R: list, N: maxEntryBytes}
	decoder := json.NewDecoder(limited)
	for range 3 { // {"nodes":[
		if _, err := decoder.Token(); err != nil {
			return nil, err
		}
	}
	types := map[string]byte{"file": tar.TypeReg, "dir": tar.TypeDir, "symlink": tar.TypeSymlink}
	for ; decoder.More(); limited.N = maxEntryBytes {
		var e struct {
			Name, Type, LinkTarget string
			RawTarget              []byte `json:"linktarget_raw"`
			Mode                   fs.FileMode
			Mtime                  time.Time
			UID, GID               int
			Size                   int64
		}
		if err := decoder.Decode(&e); err != nil {
			return nil, err
		}
		if unquoted, _ := strconv.Unquote(`"` + e.Name + `"`); unquoted == name && types[e.Type] != 0 {
			var othersWrite fs.FileMode
			if e.Mode&fs.ModeSticky != 0 { // the copy loses this protection
				othersWrite = 0o022
			}
			if e.Type == "dir" {
				name += "/"
			}
			return &tar.Header{
				Name: name, Typeflag: types[e.Type], Linkname: cmp.Or(string(e.RawTarget), e.LinkTarget),
				Mode: int64(e.Mode.Perm() &^ othersWrite), ModTime: e.Mtime, Uid: e.UID, Gid: e.GID, Size: e.Size,
			}, nil
		}
	}
	return nil, nil
}
