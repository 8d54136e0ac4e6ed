package sets

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The entries of a set's folder.
const (
	keyFile         = "key.age"
	recordsDir      = "backups"
	contentDir      = "content"
	repositoriesDir = "repositories"
	suffix          = ".age"
)

const (
	maxRecordBytes = 2 << 20
	// maxRecordsBytes limits all records of a set together. A record needs about 500 bytes per volume.
	maxRecordsBytes = 128 << 20
)

var (
	setName        = regexp.MustCompile(`^([a-z0-9][a-z0-9_-]*)-[0-9a-f]{16}$`)
	recordName     = regexp.MustCompile(`^[0-9A-Za-z-]{1,64}\.age$`)
	repositoryName = regexp.MustCompile(`^[0-9A-Za-z][0-9A-Za-z_.-]{0,99}$`)
	digestName     = regexp.MustCompile(`^[0-9a-f]{64}$`)
)

// NewID returns an id for a backup.
func NewID(at time.Time) string {
	return at.UTC().Format("20060102T150405Z-") + strings.ToLower(rand.Text()[:4])
}

// nameOf returns the name of a schedule's set.
func (s *Store) nameOf(stack, schedule string) string {
	digest := sha256.Sum256([]byte(s.o.Store.Snapshot().Cluster().GetMeta().GetId() + "/" + schedule))
	return fmt.Sprintf("%s-%x", stack, digest[:8])
}

// stackOf returns the stack of the set with this name, or "" if no set can have the name.
func stackOf(name string) string {
	if match := setName.FindStringSubmatch(name); match != nil {
		return match[1]
	}
	return ""
}

// InSet reports whether a relative path is a set, or lies in one.
func InSet(name string) bool {
	top, rest, _ := strings.Cut(name, "/")
	entry, _, _ := strings.Cut(rest, "/")
	return fs.ValidPath(name) && stackOf(top) != "" &&
		slices.Contains([]string{"", keyFile, recordsDir, contentDir, repositoriesDir}, entry)
}

// set is a set that one operation has opened.
type set struct {
	store   *Store
	source  source
	tree    *targets.Tree
	name    string
	manager string // the hostname of the manager whose own disk has the set
	// load sets the remaining fields.
	key        *key                    // nil if the set does not exist
	records    []*warrenv1.StackBackup // newest first; other operations share the messages
	unreadable error                   // about a record that is missing in `records`
}

func (s *set) path(parts ...string) string { return s.name + "/" + strings.Join(parts, "/") }

func (s *set) location() string { return strings.TrimRight(s.source.To, "/") + "/" + s.name }

// load reads the key, and the records that are not in memory yet.
func (s *set) load(ctx context.Context) error {
	files, err := s.tree.List(ctx, s.path(recordsDir), false)
	if err != nil {
		return err
	}
	files = slices.DeleteFunc(files, func(f targets.File) bool { return f.Incomplete != "" || !recordName.MatchString(f.Name) })
	if err := s.loadKey(ctx); errors.Is(err, targets.ErrMissing) && len(files) == 0 {
		s.records = nil
		return nil
	} else if err != nil {
		return err
	}
	records, problems := make([]*warrenv1.StackBackup, len(files)), make([]error, len(files))
	var total, failures atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(targets.Parallel)
	for i, f := range files {
		if known, ok := s.key.records.Load(f); ok {
			records[i] = known.(*warrenv1.StackBackup)
			total.Add(f.Size)
			continue
		}
		group.Go(func() error {
			file, err := s.tree.ReadFile(ctx, s.path(recordsDir, f.Name), maxRecordBytes)
			if err != nil && (ctx.Err() != nil || !targets.IsFinal(err) && failures.Add(1) > targets.Parallel) {
				return err // the whole target has failed
			}
			if total.Add(int64(len(file))) > maxRecordsBytes {
				return inputlimit.TooLarge("the list of backups in "+s.location(), maxRecordsBytes)
			}
			if err == nil {
				records[i], err = s.decode(f.Name, file)
			}
			if err == nil {
				s.key.records.Store(f, records[i])
			} else {
				problems[i] = fmt.Errorf("%s/%s/%s cannot be read (%w): repair or delete this file", s.location(), recordsDir, f.Name, err)
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	s.records = slices.DeleteFunc(records, func(b *warrenv1.StackBackup) bool { return b == nil })
	s.unreadable = cmp.Or(problems...)
	slices.SortFunc(s.records, newestFirst)
	for f, known := range s.key.records.Range {
		if _, listed := slices.BinarySearchFunc(s.records, known.(*warrenv1.StackBackup), newestFirst); !listed {
			s.key.records.Delete(f)
		}
	}
	return nil
}

func newestFirst(a, b *warrenv1.StackBackup) int {
	return cmp.Or(b.GetAt().AsTime().Compare(a.GetAt().AsTime()), cmp.Compare(b.GetId(), a.GetId()))
}

// decode returns the record in an encrypted file.
func (s *set) decode(name string, file []byte) (*warrenv1.StackBackup, error) {
	text, err := decrypt(file, s.key.identity)
	if err := cmp.Or(err, inputlimit.CheckJSON(text, "the record")); err != nil {
		return nil, err
	}
	b := &warrenv1.StackBackup{}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, b); err != nil {
		return nil, err
	}
	if b.GetId()+suffix != name || b.GetStack() != stackOf(s.name) || !b.GetAt().IsValid() {
		return nil, errors.New("the record describes another backup")
	}
	for _, part := range b.GetParts() {
		if name := part.GetRepository(); name != "" && (!repositoryName.MatchString(name) || !digestName.MatchString(part.GetSnapshot())) {
			return nil, errors.New("the record names an invalid snapshot")
		}
	}
	return b, nil
}
