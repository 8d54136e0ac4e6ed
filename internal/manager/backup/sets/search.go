package sets

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// reachTime limits the wait for the first answer of a target, so that one that is down does not hide
// the backups in the others. The client of S3 gives up after about half of this time.
const reachTime = 20 * time.Second

var errUnreachable = fmt.Errorf("no answer within %v", reachTime)

// search finds the backups of a stack in several targets at the same time.
type search struct {
	store   *Store
	stack   string
	running sync.WaitGroup

	mu       sync.Mutex
	trees    []*targets.Tree
	backups  []found // in the end: newest first
	warnings []string
}

// found is a backup with its set.
type found struct {
	*warrenv1.StackBackup
	set  *set
	kept bool
}

// describe returns a copy of the record, with the fields that are not stored.
func (f found) describe() *warrenv1.StackBackup {
	b := proto.CloneOf(f.StackBackup)
	b.Location, b.Manager, b.Kept = f.set.location(), f.set.manager, f.kept
	return b
}

// run searches a source, or else the sets of the stack's schedules. It fails if it finds only problems.
func (s *search) run(ctx context.Context, from *warrenv1.BackupSource) error {
	if from != nil {
		given, err := s.store.admit(ctx, "", from)
		if err != nil {
			return forUser(err)
		}
		if err := checkPassphrase(given.passphrases[0]); err != nil {
			return forUser(err)
		}
		parent, name := path.Split(given.To)
		if stackOf(name) == s.stack && parent != "s3://" {
			given.To = cmp.Or(strings.TrimRight(parent, "/"), "/")
		} else {
			name = ""
		}
		s.report(s.inSource(ctx, given, name))
	} else if !s.inSchedules(ctx) {
		return refusal.NotFound("no schedule backs up stack %s: name the place of its backups with --from, "+
			"or make the first one with `warrenctl stack backup %[1]s --to TARGET --passphrase-file FILE`", s.stack)
	}
	s.running.Wait()
	s.warnings = slices.Compact(slices.Sorted(slices.Values(s.warnings)))
	// Several managers can have the same folder. This manager's own copy is the fastest.
	remote := func(f found) string { return strings.TrimPrefix(f.set.manager, f.set.source.Manager) }
	slices.SortFunc(s.backups, func(a, b found) int {
		return cmp.Or(newestFirst(a.StackBackup, b.StackBackup), cmp.Compare(remote(a), remote(b)))
	})
	s.backups = slices.CompactFunc(s.backups, func(a, b found) bool { return a.GetId() == b.GetId() })
	if len(s.backups) == 0 && len(s.warnings) > 0 {
		return refusal.NotPossible("cannot read the backups of stack %s: %s", s.stack, strings.Join(s.warnings, "; "))
	}
	return ctx.Err()
}

// inSchedules reports whether the stack has a schedule.
func (s *search) inSchedules(ctx context.Context) (exists bool) {
	for schedule := range s.store.o.Store.Snapshot().Schedules() {
		if spec := schedule.GetSpec(); spec.GetStackBackup().GetStack() == s.stack {
			exists = true
			s.running.Go(func() {
				from, err := s.store.resolve(spec.GetStackBackup().GetBackup(), nil)
				if err == nil {
					err = s.inSource(ctx, from, s.store.nameOf(s.stack, spec.GetName()))
				}
				s.report(err)
			})
		}
	}
	return exists
}

// inSource searches the set with a name, or without a name all sets of the stack.
func (s *search) inSource(ctx context.Context, from source, name string) error {
	tree, err := targets.OpenTree(from.Settings)
	if err != nil {
		return err
	}
	own := set{store: s.store, source: from, tree: tree, name: name}
	first, cancel := context.WithTimeoutCause(ctx, reachTime, errUnreachable)
	defer cancel()
	if tree.IsShared(first) {
		return s.inTree(ctx, own)
	}
	if first.Err() != nil {
		return fmt.Errorf("%s: %w", from.To, context.Cause(first))
	}
	own.manager = from.Manager
	for m := range s.store.o.Store.Snapshot().Members() {
		if other := own; m.GetMeta().GetId() != s.store.o.Manager() && s.store.o.Connect != nil {
			client, closeClient := s.store.o.Connect(m.GetAddr())
			other.tree, other.manager = targets.OpenRemote(from.To, m.GetHostname(), client, closeClient), m.GetHostname()
			s.running.Go(func() { s.report(s.inTree(ctx, other)) })
		}
	}
	return s.inTree(ctx, own)
}

func (s *search) inTree(ctx context.Context, place set) error {
	s.mu.Lock()
	s.trees = append(s.trees, place.tree)
	s.mu.Unlock()
	silent := fmt.Errorf("%s%s: %w", place.source.To, texts.WithPrefix(" on manager ", place.manager), errUnreachable)
	first, cancel := context.WithTimeoutCause(ctx, reachTime, silent)
	defer cancel()
	entries, err := place.tree.List(first, place.name, false)
	if place.name != "" && len(entries) > 0 {
		entries = []targets.File{{Name: place.name + "/"}}
	}
	for _, entry := range entries {
		if name, isDir := strings.CutSuffix(entry.Name, "/"); isDir && stackOf(name) == s.stack {
			set := place
			set.name = name
			s.report(s.inSet(ctx, &set))
		}
	}
	return err
}

func (s *search) inSet(ctx context.Context, set *set) error {
	if err := set.load(ctx); err != nil {
		return err
	}
	kept := lastOfLostData(set.records, time.Now())
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range set.records {
		s.backups = append(s.backups, found{b, set, kept[b.GetId()]})
	}
	return set.unreadable
}

func (s *search) report(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.warnings = append(s.warnings, texts.Shorten(err.Error(), 1000))
	}
}

func (s *search) close() {
	for _, tree := range s.trees {
		tree.Close()
	}
}
