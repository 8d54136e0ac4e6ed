package sets

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/semaphore"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Options configures a Store. Only tests may omit the fields after Logger.
type Options struct {
	Store *state.Store
	// Secret returns one version of a secret's value.
	Secret func(s state.Snapshot, id string, version uint64) ([]byte, error)
	// Manager returns the id of this manager.
	Manager func() string
	Logger  *slog.Logger
	// Leading returns nil if the other managers confirm that this one is still the leader.
	Leading func(context.Context) error
	// Permit returns an error if the caller may not give these settings to a schedule.
	Permit func(ctx context.Context, s state.Snapshot, schedule string, to *warrenv1.ScheduledBackup) error
	// Connect returns a client of the manager at an address, and a function that closes it.
	Connect func(addr string) (*connect.Client, func())
}

// Store opens sets, and keeps backups, restores and prunes out of each other's way.
type Store struct {
	o    Options
	work int // of deriving a key from a passphrase
	// These limit how much memory-intensive work runs at the same time.
	deriving                   sync.Mutex
	creating, copying, pruning *semaphore.Weighted
	background                 sync.WaitGroup
	temporary                  sync.Map // sources by their *warrenv1.ScheduledBackup

	mu         sync.Mutex
	leadership context.Context // of Run; nil while it does not run
	keys       map[keyID]*key
	upkeep     map[string]*upkeep // by the name of the set
	readers    map[string]int     // by the name of the stack
}

// New returns a Store.
func New(o Options) *Store {
	if o.Leading == nil {
		o.Leading = context.Cause
	}
	return &Store{
		o: o, work: backupfile.DaemonWork,
		creating: semaphore.NewWeighted(2), copying: semaphore.NewWeighted(4), pruning: semaphore.NewWeighted(1),
		keys: map[keyID]*key{}, upkeep: map[string]*upkeep{}, readers: map[string]int{},
	}
}

// Run lets the store prune until ctx ends, which must happen at the end of the leadership.
func (s *Store) Run(ctx context.Context) error {
	s.mu.Lock()
	s.leadership = ctx
	s.mu.Unlock()
	<-ctx.Done()
	s.mu.Lock()
	s.leadership = nil
	clear(s.keys)
	for _, u := range s.upkeep {
		u.dueAt, u.failure = time.Time{}, nil
	}
	s.mu.Unlock()
	s.background.Wait()
	return ctx.Err()
}

// source is a target with the values of its secrets.
type source struct {
	targets.Settings
	passphrases []string // the current one first
	temporary   bool
}

// resolve reads the secrets of a target. The values in `given`, which may be nil, take precedence.
func (s *Store) resolve(to *warrenv1.ScheduledBackup, given *warrenv1.BackupSource) (source, error) {
	if from, found := s.temporary.Load(to); found {
		return from.(source), nil
	}
	now := s.o.Store.Snapshot()
	credentials, err := s.values(now, given.GetS3Credentials(), to.GetS3().GetCredentialsSecret())
	if err != nil {
		return source{}, err
	}
	passphrases, err := s.values(now, given.GetPassphrase(), to.GetPassphraseSecret())
	return source{Settings: targets.Settings{
		To: strings.TrimRight(to.GetTo(), "/"), S3: to.GetS3(), Credentials: credentials[0],
		CAs: now.Cluster().GetSpec().GetTrustedCas(), Manager: now.Member(s.o.Manager()).GetHostname(),
	}, passphrases: passphrases}, err
}

// values returns the given value, or else all versions of a secret, newest first.
func (s *Store) values(now state.Snapshot, given, secret string) (all []string, _ error) {
	if given != "" || secret == "" {
		return []string{strings.TrimRight(given, "\r\n")}, nil
	}
	id := specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, secret)
	for _, version := range slices.Backward(now.Secret(id).GetVersions()) {
		value, err := s.o.Secret(now, id, version.GetNumber())
		if err != nil {
			return nil, err
		}
		all = append(all, strings.TrimRight(string(value), "\r\n"))
	}
	if all == nil {
		return nil, targets.Finalf("the secret %s does not exist: create it with `warrenctl secret create %[1]s FILE`", secret)
	}
	return all, nil
}

// admit is resolve for a source in a request, which must pass the same checks as a schedule.
func (s *Store) admit(ctx context.Context, schedule string, from *warrenv1.BackupSource) (source, error) {
	to := &warrenv1.ScheduledBackup{To: from.GetTo(), S3: from.GetS3(), PassphraseSecret: from.GetPassphraseSecret()}
	if s.o.Permit != nil {
		if err := s.o.Permit(ctx, s.o.Store.Snapshot(), schedule, to); err != nil {
			return source{}, err
		}
	}
	for _, p := range specs.CheckBackup(to) {
		if p.Field != "s3.credentials_secret" || from.GetS3Credentials() == "" {
			return source{}, refusal.InvalidField(p.Field, p.Message)
		}
	}
	return s.resolve(to, from)
}

// forUser converts the error of a target to a refusal, because it is no failure of the manager.
func forUser(err error) error {
	if err == nil || errors.As(err, new(*refusal.Error)) || errors.Is(err, context.Canceled) {
		return err
	}
	return refusal.NotPossible("%v", err)
}
