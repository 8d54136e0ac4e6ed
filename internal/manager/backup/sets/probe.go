package sets

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// probeTime is shorter than the time limit of warrenctl's calls, which is 30 s.
const probeTime = 25 * time.Second

// Probe checks that backups can be written to a target, and returns warnings. Its errors are refusals.
func (s *Store) Probe(ctx context.Context, req *warrenv1.TestBackupTargetRequest) (warnings []string, err error) {
	defer func() { err = forUser(err) }()
	from, err := s.admit(ctx, req.GetSchedule(), req.GetTarget())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, probeTime,
		fmt.Errorf("%s has not answered within %v: check that manager %s can reach it", from.To, probeTime, from.Manager))
	defer cancel()
	tree, err := targets.OpenTree(from.Settings)
	if err != nil {
		return nil, err
	}
	defer tree.Close()
	name := "warren-test-" + strings.ToLower(rand.Text())
	if _, err := tree.List(ctx, name, false); err != nil {
		return nil, err
	}
	if req.GetStack() != "" {
		from.passphrases = from.passphrases[:1]
		set := &set{store: s, source: from, tree: tree, name: s.nameOf(req.GetStack(), req.GetSchedule())}
		if stackOf(set.name) == "" {
			return nil, refusal.InvalidField("stack", "is not the name of a stack")
		}
		if err := cmp.Or(checkPassphrase(from.passphrases[0]), set.loadKey(ctx)); err != nil && !errors.Is(err, targets.ErrMissing) {
			return nil, err
		}
	}
	if err := tree.WriteFile(ctx, name, []byte(name)); err != nil {
		return nil, err
	}
	stored, err := tree.ReadFile(ctx, name, maxKeyBytes)
	if err == nil && string(stored) != name {
		err = fmt.Errorf("%s has returned other data than it has received: check the server", from.To)
	}
	if err := tree.Remove(ctx, targets.File{Name: name}); err != nil {
		warnings = append(warnings, "old backups cannot be deleted, so they will need more and more space: "+err.Error())
	}
	if err := tree.CheckSpace(ctx); err != nil {
		warnings = append(warnings, err.Error())
	}
	return warnings, err
}
