package sets

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	pageSize  = 1000
	pageBytes = 1 << 20
)

// List returns a page of a stack's backups. The token is the time and the id of the page's first backup.
func (s *Store) List(ctx context.Context, req *warrenv1.ListStackBackupsRequest) (*warrenv1.ListStackBackupsResponse, error) {
	all := &search{store: s, stack: req.GetStack()}
	defer all.close()
	if err := all.run(ctx, req.GetFrom()); err != nil {
		return nil, err
	}
	res, size := &warrenv1.ListStackBackupsResponse{Warnings: all.warnings}, 0
	for _, b := range all.backups {
		token := b.GetAt().AsTime().Format("20060102150405.000000000/") + b.GetId()
		if req.GetPageToken() != "" && token > req.GetPageToken() {
			continue
		}
		if size > pageBytes || len(res.GetBackups()) == cmp.Or(int(req.GetPageSize()), pageSize) {
			res.NextPageToken = token
			break
		}
		res.Backups, size = append(res.Backups, b.describe()), size+proto.Size(b.StackBackup)
	}
	return res, nil
}

// Backup is a backup that is open for reading.
type Backup struct {
	*set
	Record *warrenv1.StackBackup
	// Warnings lists the targets and files that could not be read. They may contain a backup that
	// matches the user's choice better.
	Warnings []string
	// Source is the target that contains the backup's set, with the values of its secrets.
	Source  *warrenv1.BackupSource
	release func()
	search  *search
}

// Choose opens a backup. It interrupts the stack's prunes, and none starts until the backup is closed.
// Its errors, and those of the backup, are refusals.
func (s *Store) Choose(ctx context.Context, stack string, choice *warrenv1.BackupChoice) (*Backup, error) {
	return s.chooseIn(ctx, stack, choice, func(all *search) error { return all.run(ctx, choice.GetFrom()) })
}

func (s *Store) chooseIn(ctx context.Context, stack string, choice *warrenv1.BackupChoice, find func(*search) error) (_ *Backup, err error) {
	b := &Backup{search: &search{store: s, stack: stack}}
	if b.release, err = s.interruptPrunes(ctx, stack); err == nil {
		err = find(b.search)
	}
	var chosen found
	if err == nil {
		chosen, err = b.search.choose(choice, time.Now())
	}
	if err != nil {
		b.Close()
		return nil, err
	}
	b.set, b.Record, b.Warnings = chosen.set, chosen.describe(), b.search.warnings
	b.Source = &warrenv1.BackupSource{
		To: b.source.To, S3: proto.CloneOf(b.source.S3), S3Credentials: b.source.Credentials, Passphrase: b.key.passphrase,
	}
	return b, nil
}

// Verify returns an error if a new cluster could not open the backup with the schedule's
// passphrase. A successful Choose does not prove this, because Choose also tries earlier
// passphrases and uses cached records.
func (b *Backup) Verify(ctx context.Context) error {
	if b.key.passphrase != b.source.passphrases[0] {
		return fmt.Errorf("the passphrase is wrong for the backups of schedule %s: give it the earlier one again", b.Record.GetSchedule())
	}
	name := b.Record.GetId() + suffix
	file, err := b.tree.ReadFile(ctx, b.path(recordsDir, name), maxRecordBytes)
	if err == nil {
		_, err = b.decode(name, file)
	}
	if err != nil {
		return fmt.Errorf("read the record of the backup: %w", err)
	}
	return nil
}

// Earlier yields the older backups of the stack, newest first.
func (b *Backup) Earlier(yield func(*warrenv1.StackBackup) bool) {
	for _, other := range b.search.backups {
		if other.GetAt().AsTime().Before(b.Record.GetAt().AsTime()) && !yield(other.StackBackup) {
			return
		}
	}
}

// Close ends the use of the backup.
func (b *Backup) Close() {
	b.search.close()
	b.release()
}

// Serve lets the agent at the other end of a stream read repositories.
func (b *Backup) Serve(ctx context.Context, stream Stream, repositories ...*warrenv1.RepositoryAccess) *Session {
	return serve(ctx, stream, &server{set: b.set, repositories: repositories})
}

func (s *search) choose(choice *warrenv1.BackupChoice, now time.Time) (found, error) {
	if choice.GetId() != "" && choice.GetAt() != nil {
		return found{}, refusal.InvalidField("backup.at", "cannot be combined with the id of a backup")
	}
	var regular []found
	var places []string
	named := map[string]bool{}
	for _, b := range s.backups {
		if b.GetId() == choice.GetId() {
			return b, nil
		}
		if b.GetBeforeRestore() {
			continue
		}
		if !named[b.set.name] {
			places = append(places, fmt.Sprintf("%s (until %s)", b.set.location(), texts.Time(b.GetAt().AsTime())))
		}
		regular, named[b.set.name] = append(regular, b), true
	}
	unread := texts.WithPrefix("; but ", strings.Join(s.warnings, "; "))
	switch {
	case len(s.backups) == 0 && choice.GetFrom() != nil:
		return found{}, refusal.NotFound("%s has no backup of stack %s: check the name and --from", choice.GetFrom().GetTo(), s.stack)
	case choice.GetId() != "":
		return found{}, refusal.NotFound("stack %s has no backup %s: `warrenctl stack backup ls %[1]s` lists its backups%[3]s",
			s.stack, choice.GetId(), unread)
	case len(regular) == 0:
		return found{}, refusal.NotFound("stack %s has no backup yet: make one with `warrenctl stack backup %[1]s`, "+
			"or name the place of earlier ones with --from%s", s.stack, unread)
	case len(places) > 1 && choice.GetFrom() != nil:
		return found{}, refusal.NotPossible("several clusters or schedules have saved a stack %s there: "+
			"choose a backup with --backup, or one of these with --from: %s", s.stack, strings.Join(places, ", "))
	}
	limit := now.Add(clockSkew)
	if choice.GetAt() != nil {
		limit = choice.GetAt().AsTime()
	} else if isFuture(regular[0].StackBackup, now) {
		s.warnings = append(s.warnings, "backup "+regular[0].GetId()+" is dated in the future, and was skipped: check the managers' clocks")
	}
	for _, b := range regular {
		if b.GetAt().AsTime().After(limit) {
			continue
		}
		if better := s.missing(b.GetAt().AsTime(), limit); better != "" && unread != "" && choice.GetFrom() == nil {
			return found{}, refusal.NotPossible("backup %s cannot be read now (%s); to use the older backup of %s, choose it with --backup %s",
				better, strings.Join(s.warnings, "; "), texts.Time(b.GetAt().AsTime()), b.GetId())
		}
		return b, nil
	}
	return found{}, refusal.NotFound("stack %s has no backup of %s or earlier: choose a time from %s to %s%s", s.stack, texts.Time(limit),
		texts.Time(regular[len(regular)-1].GetAt().AsTime()), texts.Time(regular[0].GetAt().AsTime()), unread)
}

// missing returns the id of a backup that a schedule has made between `after` and `until`, but that
// the search has not found. It returns "" if there is none.
func (s *search) missing(after, until time.Time) string {
	for schedule := range s.store.o.Store.Snapshot().Schedules() {
		for _, run := range schedule.GetRuns() {
			id, at := run.GetBackupId(), run.GetStartedAt().AsTime()
			if schedule.GetSpec().GetStackBackup().GetStack() == s.stack && id != "" && at.After(after) && !at.After(until) &&
				!slices.ContainsFunc(s.backups, func(b found) bool { return b.GetId() == id }) {
				return id
			}
		}
	}
	return ""
}
