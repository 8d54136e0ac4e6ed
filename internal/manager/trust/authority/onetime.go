package authority

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/pki"
	"github.com/cuemby/warren/internal/trust/tokens"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxOneTimeTokens limits the one-time tokens that have not expired, because the state contains
// them in one object.
const maxOneTimeTokens = 1000

// CreateToken creates a join token with which only one machine can join, and returns it with its
// expiry time. If ttl is 0, the token is valid for as long as a new token of the method Token.
func (a *Authority) CreateToken(ctx context.Context, role warrenv1.Role, ttl time.Duration) (tokens.Join, time.Time, error) {
	secret := make([]byte, tokens.JoinSecretBytes)
	rand.Read(secret) // cannot fail: crypto/rand would end the program instead
	if ttl == 0 {
		ttl = tokenLife
	}
	for range maxAttempts {
		ca, kept, _, err := a.issuer()
		if err != nil {
			return tokens.Join{}, time.Time{}, err
		}
		now := time.Now()
		token := tokens.Join{Digest: pki.Digest(ca.Certificate), Role: role, Secret: secret}
		expires := now.Add(ttl)
		t, valid := state.New(now), 0
		state.Update(t, kept, func(changed *statev1.Authority) {
			changed.OneTimeTokens = slices.DeleteFunc(changed.GetOneTimeTokens(), func(t *statev1.JoinToken) bool { return now.After(t.GetExpiresAt().AsTime()) })
			valid = len(changed.GetOneTimeTokens())
			changed.OneTimeTokens = append(changed.OneTimeTokens, &statev1.JoinToken{Role: role, Hash: token.Hash(), ExpiresAt: timestamppb.New(expires)})
		})
		if valid >= maxOneTimeTokens {
			return tokens.Join{}, time.Time{}, refusal.Errorf(refusal.Full, "there are %d one-time join tokens that have not expired: "+
				"give them a shorter --ttl, or revoke all of them with `warrenctl cluster join-token --rotate`", valid)
		}
		results, err := a.proposer.Propose(ctx, t)
		if err != nil {
			return tokens.Join{}, time.Time{}, err
		}
		if results == nil {
			return token, expires, nil
		}
	}
	return tokens.Join{}, time.Time{}, errTokensBusy
}

var errTokensBusy = errors.New("the join tokens are being changed all the time: try again later")

// use records that the machine `name` joins with a token. For a one-time token, it returns an error
// if another machine has used the token already.
func (a *Authority) use(ctx context.Context, shown tokens.Join, name string) error {
	for range maxAttempts {
		kept, now := a.store.Snapshot().Authority(), time.Now()
		known, err := find(kept, shown, now)
		if err != nil {
			return err
		}
		i := slices.Index(kept.GetOneTimeTokens(), known)
		switch {
		case i < 0 || known.GetUsedBy() == name:
			return nil
		case known.GetUsedBy() != "":
			return fmt.Errorf("%w (by machine %s)", ErrTokenUsed, known.GetUsedBy())
		}
		t := state.New(now)
		state.Update(t, kept, func(changed *statev1.Authority) { changed.OneTimeTokens[i].UsedBy = name })
		results, err := a.proposer.Propose(ctx, t)
		if err != nil || results == nil {
			return err
		}
	}
	return errTokensBusy
}
