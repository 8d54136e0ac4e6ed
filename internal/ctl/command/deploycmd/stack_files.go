package deploycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/archives/filetree"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/input/compose"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// mostFileRounds limits the requests of a deploy with files. Three are usual: one to learn the paths,
	// one with their digests, and one after the upload. Empty folders can need a fourth one.
	mostFileRounds = 7
	// inlineBudget limits the total size of the archives that a deploy stores in the managers'
	// state. Beyond the budget, only archives of up to tinyArchive bytes are stored there, because
	// a reference to a blob would need as much space.
	inlineBudget, tinyArchive = 1 << 20, 1 << 10
	// parallelUploads is the number of sources that wait for their second copy at the same time.
	parallelUploads = 8
	// A deploy warns if the files for a volume shrink to less than half, by more than shrinkMargin.
	shrinkMargin = 16 << 10
	// copyPatience is how long a deploy waits for the second copy of a blob.
	copyPatience = 5 * time.Minute
	// filesMeterDelay is the time after which the reading of files shows its progress.
	filesMeterDelay = 300 * time.Millisecond
)

// fileSender reads and sends the files beside the Compose files that the managers ask for.
type fileSender struct {
	*pusher
	session *command.Session
	stack   *compose.Stack
	quiet   bool
	sources map[string]*fileSource // by the result of sourceKey
	inline  int                    // what is left of inlineBudget
	// withoutOwners is set for the files of a commit, whose owner changes with each deploy.
	withoutOwners bool
}

// fileSource is a file or a folder that was read.
type fileSource struct {
	*filetree.Tree
	digest []byte
	sent   uint64
	// stored is the size of the files that the cluster had for the source before the deploy.
	stored int64
}

func newFileSender(s *command.Session, stack *compose.Stack, quiet bool) *fileSender {
	return &fileSender{
		pusher: newPusher(s, quiet), session: s, stack: stack, quiet: quiet, sources: map[string]*fileSource{}, inline: inlineBudget,
	}
}

// sourceKey returns everything that the digest of a source depends on.
func sourceKey(f *warrenv1.FilesPlan) string {
	return fmt.Sprintf("%q %t %q", f.GetPath(), f.GetOwners(), f.GetMountPoints())
}

// deploy repeats a request until the managers have all files that it needs. A dry run sends no files. If
// the sender is nil, deploy returns the first response.
func (f *fileSender) deploy(
	ctx context.Context, req *warrenv1.DeployStackRequest, call func() (*warrenv1.DeployStackResponse, error),
) (*warrenv1.DeployStackResponse, error) {
	for range mostFileRounds {
		res, err := call()
		if err != nil || f == nil {
			return res, err
		}
		plans := res.GetFiles()
		digests, err := f.read(ctx, plans)
		if err != nil {
			return nil, err
		}
		if len(req.GetFiles()) == 0 { // the managers have written nothing if they need files
			if f.skipEmpty(res) {
				continue
			}
			if err := f.checkParts(res); err != nil {
				return nil, err
			}
		}
		missing := slices.DeleteFunc(slices.Clone(plans), func(plan *warrenv1.FilesPlan) bool { return !plan.GetMissing() })
		if len(missing) > 0 && !slices.EqualFunc(digests, req.GetFiles(), func(a, b *warrenv1.FilesDigest) bool { return proto.Equal(a, b) }) {
			req.Files = digests
			continue
		}
		if err := f.send(ctx, missing, req.GetDryRun()); err != nil {
			return nil, err
		}
		if len(missing) == 0 || req.GetDryRun() {
			f.describe(plans)
			return res, nil
		}
	}
	return nil, fmt.Errorf("the cluster loses the files of stack %s, or somebody else is deploying it: deploy it again", req.GetName())
}

// skipEmpty treats the empty folders on this computer as missing if the cluster has files for them. A fresh
// checkout has such folders in place of the data that Git ignores. `res` is the response to a request
// without digests. skipEmpty reports whether it has changed the stack.
func (f *fileSender) skipEmpty(res *warrenv1.DeployStackResponse) (changed bool) {
	for _, plan := range res.GetFiles() {
		tree, path := f.sources[sourceKey(plan)], plan.GetPath()
		// The managers do not know the size of files that are only on the nodes: those of a volume after
		// `stack rm`, and those of a stored path that --folder send replaces.
		onNodes := plan.GetCount() == 0 && slices.ContainsFunc(res.GetFolders(), func(p *warrenv1.FolderPlan) bool {
			folder := p.GetFolder()
			filledElsewhere := len(p.GetNodes()) > 0 && folder.GetSource() != f.stack.Folder(path).GetSource()
			return folder.GetPath() == path && folder.GetMeta().GetVersion() > 0 && (filledElsewhere || p.GetChosen() && !plan.GetOwners())
		})
		if tree.IsEmpty() && (tree.stored > tree.Size || onNodes) && f.stack.Skip(path) {
			changed = true
			f.session.Err.Printf("%s is empty, so it is not sent. To give the tasks the empty folder, deploy with --folder %[1]s=send.", path)
		}
	}
	return changed
}

// checkParts refuses a source inside the folder of a volume if no task could mount it, because its path
// leads out of the folder through a link, or through a file.
func (f *fileSender) checkParts(res *warrenv1.DeployStackResponse) error {
	for _, p := range res.GetFolders() {
		path, outer := p.GetFolder().GetPath(), p.GetInside()
		if !slices.ContainsFunc(res.GetFiles(), func(sent *warrenv1.FilesPlan) bool { return sent.GetPath() == outer }) {
			continue
		}
		root, err := os.OpenRoot(f.stack.LocalPath(outer))
		if err == nil {
			_, err = root.Stat(strings.TrimPrefix(path, outer+"/"))
			_ = root.Close() // it was only read
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return failure.Usagef("%s must be a part of the volume for %s, but its path leads through a file, or through a link out of "+
				"this folder: correct the path, or mount what the link leads to", path, outer)
		}
	}
	return nil
}

// read returns the digests of the sources. It checks the limits before it reads any content.
func (f *fileSender) read(ctx context.Context, plans []*warrenv1.FilesPlan) (digests []*warrenv1.FilesDigest, err error) {
	var trees []*filetree.Tree
	meter := command.NewMeter(f.on, "read")
	meter.Delay = filesMeterDelay
	defer meter.End()
	for _, plan := range plans {
		key := sourceKey(plan)
		if f.sources[key] == nil {
			local, err := f.localPath(plan)
			if err != nil {
				return nil, err
			}
			tree, err := filetree.Scan(ctx, local, plan.GetOwners(), plan.GetMountPoints())
			if err != nil {
				return nil, refusedFiles(ctx, err)
			}
			if f.withoutOwners {
				tree.Disown()
			}
			f.sources[key] = &fileSource{Tree: tree, stored: int64(plan.GetSizeBytes())}
		}
		trees, meter.Total = append(trees, f.sources[key].Tree), meter.Total+f.sources[key].Size
		if err := filetree.CheckLimits(trees...); err != nil {
			return nil, failure.Usagef("%w\nMove them out of the mounted folders. For large data, copy the folder to a node and mount "+
				"its absolute path, or fill a volume with `warrenctl volume restore`", err)
		}
	}
	for _, plan := range plans {
		source := f.sources[sourceKey(plan)]
		if source.digest == nil {
			source.Progress = meter
			if source.digest, err = source.Hash(ctx); err != nil {
				return nil, refusedFiles(ctx, err)
			}
		}
		digests = append(digests, &warrenv1.FilesDigest{Path: plan.GetPath(), Sha256: source.digest})
	}
	return digests, nil
}

// localPath returns the path of a source on this computer. A manager can ask only for the relative
// sources that the Compose files mount.
func (f *fileSender) localPath(plan *warrenv1.FilesPlan) (string, error) {
	if !strings.HasPrefix(plan.GetPath(), ".") || !f.stack.Folder(plan.GetPath()).GetExists() {
		return "", fmt.Errorf("the manager asks for %s, which is not among the mounted files on this computer", plan.GetPath())
	}
	return f.stack.LocalPath(plan.GetPath()), nil
}

// refusedFiles returns the error for files that cannot be read.
func refusedFiles(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return failure.ErrInterrupted
	}
	return failure.Usagef("%w", err)
}

// send packs and uploads sources. A dry run only measures their archives.
func (f *fileSender) send(ctx context.Context, plans []*warrenv1.FilesPlan, dryRun bool) (err error) {
	values := make([]*warrenv1.PackedFiles, len(plans))
	for i, plan := range plans {
		if values[i], err = f.pack(ctx, plan, dryRun); err != nil {
			return err
		}
	}
	if dryRun {
		return nil
	}
	var uploads errgroup.Group // each of them mostly waits for a node
	uploads.SetLimit(parallelUploads)
	streams := f.session.Shared()
	for i, plan := range plans {
		uploads.Go(func() error { return f.upload(ctx, streams, plan, values[i]) })
	}
	return uploads.Wait()
}

// pack returns the value for the secret of a source. It sends the blob of a large source, except in a dry run.
func (f *fileSender) pack(ctx context.Context, plan *warrenv1.FilesPlan, dryRun bool) (*warrenv1.PackedFiles, error) {
	source := f.sources[sourceKey(plan)]
	blob := io.Discard
	var file *os.File
	if !dryRun {
		var err error
		if file, err = os.CreateTemp("", "warren-files-"); err != nil {
			return nil, fmt.Errorf("pack %s: %w", plan.GetPath(), err)
		}
		defer os.Remove(file.Name())
		defer file.Close()
		blob = file
	}
	meter := command.NewMeter(f.on, "of "+plan.GetPath()+" packed")
	meter.Total, meter.Delay, source.Progress = source.Size, filesMeterDelay, meter
	packed, err := source.Pack(ctx, f.stack.Name, min(filetree.MaxInline, max(tinyArchive, f.inline)), blob)
	meter.End()
	if err != nil {
		return nil, refusedFiles(ctx, fmt.Errorf("pack %s: %w", plan.GetPath(), err))
	}
	f.inline -= len(packed.GetArchive())
	source.sent += uint64(len(packed.GetArchive())) + packed.GetBlobSizeBytes()
	if packed.GetBlobDigest() != "" && !dryRun {
		meter, content := command.NewMeter(f.on, "of "+plan.GetPath()+" sent"), io.NewSectionReader(file, 0, int64(packed.GetBlobSizeBytes()))
		err = f.PushBlob(ctx, specs.FilesRepository(f.stack.Name), packed.GetBlobDigest(), content, func(sent int64) { meter.Show(sent, content.Size()) })
		meter.End()
		if err != nil && ctx.Err() == nil {
			return nil, fmt.Errorf("send %s, which the nodes store like a pushed image: %w", plan.GetPath(), err)
		}
	}
	return packed, nil
}

// upload stores the value for the secret of a source, and waits until two nodes have its blob.
func (f *fileSender) upload(ctx context.Context, streams *output.Streams, plan *warrenv1.FilesPlan, packed *warrenv1.PackedFiles) error {
	value, err := proto.Marshal(packed)
	if err != nil {
		return err
	}
	for began, told := time.Now(), f.quiet; ; told = true {
		res, err := f.session.Stacks.UploadStackValue(ctx, &warrenv1.UploadStackValueRequest{Kind: specs.FilesKind, Name: plan.GetName(), Value: value})
		switch {
		case ctx.Err() != nil:
			return failure.ErrInterrupted
		case err != nil:
			return fmt.Errorf("send %s: %w", plan.GetPath(), err)
		case res.GetWarning() != "":
			streams.Warn("only one node has " + plan.GetPath() + ": " + res.GetWarning())
			return nil
		case !res.GetCopying():
			return nil
		case time.Since(began) > copyPatience:
			streams.Warn("only one node has " + plan.GetPath() + " so far: `warrenctl network check` tests the way to the others")
			return nil
		case !told:
			streams.Err.Printf("Waiting until a second node has a copy of %s.", plan.GetPath())
		}
	}
}

// describe adds to the response what only the client knows.
func (f *fileSender) describe(plans []*warrenv1.FilesPlan) {
	volumes := map[string]string{} // the paths that fill volumes, by their paths without links
	for _, plan := range plans {
		source, path := f.sources[sourceKey(plan)], plan.GetPath()
		plan.SizeBytes, plan.Count, plan.SentBytes = uint64(source.Size), uint32(source.Files), source.sent
		plan.Sensitive, plan.Notes = source.Sensitive(path), source.Notes(path)
		if plan.GetOwners() && source.stored > 2*source.Size+shrinkMargin {
			plan.Notes = append(plan.Notes, fmt.Sprintf("%s has %s here, and had %s in the last deploy: the volume loses the files that are missing here",
				path, view.Memory(source.Size), view.Memory(source.stored)))
		}
		if other := volumes[source.Path]; plan.GetOwners() && other != "" {
			plan.Notes = append(plan.Notes, path+" and "+other+" are the same folder here, but become two volumes: to share it, write the same path")
		} else if plan.GetOwners() {
			volumes[source.Path] = path
		}
		// Links above the folder of the Compose file, such as /tmp on macOS, do not matter.
		if base, err := filepath.EvalSymlinks(f.stack.LocalPath(".")); err == nil && filepath.Join(base, path) != source.Path {
			plan.LinkTarget = strings.ToValidUTF8(source.Path, "\uFFFD")
		}
	}
}

// noteFiles prints what users should know about the files that a deploy sends. It says nothing about
// files that the cluster had before, except in a dry run.
func noteFiles(s *command.Session, plans []*warrenv1.FilesPlan, dryRun bool) {
	const named = 10
	var sensitive []string
	for _, plan := range plans {
		if plan.GetSentBytes() == 0 && !dryRun {
			continue
		}
		if target := plan.GetLinkTarget(); target != "" {
			s.Warn(fmt.Sprintf("%s leads to %s, whose content travels with the stack", plan.GetPath(), target))
		}
		s.Warn(plan.GetNotes()...)
		sensitive = append(sensitive, plan.GetSensitive()...)
	}
	slices.Sort(sensitive)
	if sensitive = slices.Compact(sensitive); len(sensitive) > named {
		sensitive = append(sensitive[:named], fmt.Sprintf("and %d more", len(sensitive)-named))
	}
	if len(sensitive) > 0 {
		s.Err.Printf("These files may contain passwords or keys, and travel with the stack like secrets: %s", strings.Join(sensitive, ", "))
	}
}
