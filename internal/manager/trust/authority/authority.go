package authority

import (
	"context"
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/pki"
	"github.com/cuemby/warren/internal/trust/tokens"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var (
	// ErrToken is returned for a join token that is not valid in this cluster.
	ErrToken = errors.New("the join token is wrong: it belongs to another cluster, or was replaced by a newer one: " +
		"print the current one with `warrenctl cluster join-token worker` (or manager) on a manager's machine")
	// ErrTokenExpired is returned for a join token that has expired.
	ErrTokenExpired = errors.New("the join token has expired: create a new one with `warrenctl cluster join-token worker` (or manager) on a manager's machine")
	// ErrTokenUsed is returned for a one-time join token with which another machine has joined.
	ErrTokenUsed = errors.New("the join token is for one machine only, and was used already: create another one with `warrenctl cluster join-token --once worker` (or manager) on a manager's machine, " +
		"and remove the machine that has used it if you do not know it")
	// ErrUserRemoved is returned if a user has been deleted, or created again with another key.
	ErrUserRemoved = errors.New("this user does not exist any more: an administrator creates a new one with `warrenctl user create`")
	// ErrSignedOut is returned if the group of a person no longer has the role with which the person
	// has signed in, or if SignInSettings has changed.
	ErrSignedOut = errors.New("your role or the identity provider has changed: sign in again")
	// ErrExpiredRefused is returned to a node whose certificate has expired, if the cluster does
	// not renew such certificates.
	ErrExpiredRefused = errors.New("the certificate has expired, and this cluster does not renew expired certificates: run `warrenctl cluster leave --agent --force` on this machine and join again, " +
		"or run `warrenctl cluster update --expired-nodes renew` on a manager's machine")
	// ErrRemoved is returned if a member has been removed from the cluster.
	ErrRemoved = errors.New("this machine was removed from the cluster: run `warrenctl cluster leave --agent --force` on it " +
		"(for a manager: --manager instead of --agent), then join again")
)

// DefaultLife is the lifetime of certificates if the cluster's spec does not set it.
const DefaultLife = 30 * 24 * time.Hour

const (
	// tokenLife is the default lifetime of a join token.
	tokenLife = 7 * 24 * time.Hour
	// maxAttempts limits how many times a write is retried after a conflict.
	maxAttempts = 32

	sealedCAKey = "ca key"
)

// Authority issues certificates for one cluster.
type Authority struct {
	store    *state.Store
	proposer state.Proposer
	key      atomic.Pointer[Key]
}

// New returns an authority that uses a store. It can issue certificates only after SetKey has set
// the cluster's key.
func New(store *state.Store, proposer state.Proposer) *Authority {
	return &Authority{store: store, proposer: proposer}
}

// SetKey sets the cluster's key.
func (a *Authority) SetKey(k Key) { a.key.Store(&k) }

// Forget removes the cluster's key from memory.
func (a *Authority) Forget() { a.key.Store(nil) }

// ShareKey returns the cluster's key, for a machine that becomes a manager.
func (a *Authority) ShareKey() ([]byte, error) {
	k := a.key.Load()
	if k == nil {
		return nil, errors.New("this manager does not have the cluster's key")
	}
	return k.Secret(), nil
}

// Create creates the CA of a new cluster. It returns the authority's object, which the caller
// writes to the state.
func Create(cluster string, k Key, now time.Time) (*statev1.Authority, error) {
	ca, err := pki.NewCA(cluster, now)
	if err != nil {
		return nil, err
	}
	private, err := ca.Key()
	if err != nil {
		return nil, err
	}
	sealed, err := k.Seal(sealedCAKey, private)
	if err != nil {
		return nil, err
	}
	return &statev1.Authority{Meta: &warrenv1.Meta{Id: id.New()}, Roots: [][]byte{ca.Certificate.Raw}, SealedKey: sealed}, nil
}

// issuer returns the CA that issues certificates, the authority's object, and the cluster's key.
func (a *Authority) issuer() (*pki.CA, *statev1.Authority, Key, error) {
	kept := a.store.Snapshot().Authority()
	k := a.key.Load()
	if kept == nil || k == nil {
		return nil, nil, Key{}, errors.New("this manager cannot issue certificates: it does not belong to a cluster, or does not have its key")
	}
	private, err := k.Open(sealedCAKey, kept.GetSealedKey())
	if err != nil {
		return nil, nil, Key{}, err
	}
	key, err := pki.ParseKey(private)
	if err != nil {
		return nil, nil, Key{}, err
	}
	if len(kept.GetRoots()) == 0 {
		return nil, nil, Key{}, errors.New("the cluster's state has a CA key without its certificate: restore a backup")
	}
	ca, err := pki.LoadCA(kept.GetRoots()[0], key)
	return ca, kept, *k, err
}

// life returns how long the certificates of members are valid.
func life(spec *warrenv1.ClusterSpec) time.Duration {
	if spec.GetCertificateLife() == nil {
		return DefaultLife
	}
	return spec.GetCertificateLife().AsDuration()
}

// Grant is a new certificate, with the CA certificates that its owner needs, and with the name and
// the role in the certificate.
type Grant struct {
	Certificate []byte
	Roots       [][]byte
	Bridge      []byte
	Identity    pki.Identity
}

// Join issues a certificate to a machine that shows a valid join token. It fails with ErrToken,
// ErrTokenExpired, ErrTokenUsed, ErrRemoved, pki.ErrClock or pki.ErrRequest.
func (a *Authority) Join(ctx context.Context, token string, request *warrenv1.CertificateRequest, now time.Time) (Grant, error) {
	shown, err := tokens.ParseJoin(token)
	if err != nil {
		return Grant{}, fmt.Errorf("%w (%w)", ErrToken, err)
	}
	kept := a.store.Snapshot().Authority()
	if !slices.Contains(digests(kept), shown.Digest) {
		return Grant{}, fmt.Errorf("%w (the token names a CA that this cluster does not use: it belongs to another cluster, or the CA was replaced)", ErrToken)
	}
	known, err := find(kept, shown, now)
	if err != nil {
		return Grant{}, err
	}
	public, err := pki.Check(request, now)
	if err != nil {
		return Grant{}, err
	}
	name, err := pki.NameOf(public)
	if err != nil {
		return Grant{}, err
	}
	grant, err := a.Issue(public, known.GetRole(), name, now)
	if err != nil {
		return Grant{}, err
	}
	return grant, a.use(ctx, shown, name)
}

// find returns the record of a valid token.
func find(kept *statev1.Authority, shown tokens.Join, now time.Time) (*statev1.JoinToken, error) {
	for _, t := range slices.Concat(kept.GetTokens(), kept.GetOneTimeTokens()) {
		// The role in the token's text is there only for people who read the token. If it differs
		// from the stored role, somebody has changed the token.
		if subtle.ConstantTimeCompare(t.GetHash(), shown.Hash()) != 1 || t.GetRole() != shown.Role {
			continue
		}
		if now.After(t.GetExpiresAt().AsTime()) {
			return nil, ErrTokenExpired
		}
		return t, nil
	}
	return nil, ErrToken
}

// Renew issues a new certificate to a member or a user, with the same name and role as before.
// Members may use a new key. Users must use the same key, because the key identifies them. Renew
// fails with ErrRemoved, ErrUserRemoved, pki.ErrClock or pki.ErrRequest.
func (a *Authority) Renew(role warrenv1.Role, name string, request *warrenv1.CertificateRequest, now time.Time) (Grant, error) {
	public, err := pki.Check(request, now)
	if err != nil {
		return Grant{}, err
	}
	s := a.store.Snapshot()
	if role == warrenv1.Role_ROLE_AGENT || role == warrenv1.Role_ROLE_MANAGER {
		return a.issue(public, role, name, life(s.Cluster().GetSpec()), now)
	}
	user := s.User(name)
	digest, err := keyDigest(public)
	if err != nil {
		return Grant{}, err
	}
	if user == nil || user.GetRole() != role || subtle.ConstantTimeCompare(user.GetKeyDigest(), digest) != 1 {
		return Grant{}, ErrUserRemoved
	}
	return a.issue(public, role, name, user.GetLife().AsDuration(), now)
}

// RenewExpired issues a new certificate to a node whose certificate has expired. `key` is the
// digest of the key in this certificate. The node must still exist: records of removed nodes are
// deleted when the nodes' certificates have expired, so they cannot prove that a node was not
// removed. The request must use the key from which the node's id was computed. So an id alone is
// not enough, even for somebody who can issue certificates with a stolen CA key. RenewExpired fails
// with ErrExpiredRefused, ErrRemoved, pki.ErrClock or pki.ErrRequest.
func (a *Authority) RenewExpired(node string, key []byte, request *warrenv1.CertificateRequest, now time.Time) (Grant, error) {
	s := a.store.Snapshot()
	switch {
	case s.Node(node) == nil:
		return Grant{}, ErrRemoved
	case s.Cluster().GetSpec().GetRefuseExpiredNodes():
		return Grant{}, ErrExpiredRefused
	}
	public, err := pki.Check(request, now)
	if err != nil {
		return Grant{}, err
	}
	name, err := pki.NameOf(public)
	if err != nil {
		return Grant{}, err
	}
	digest, err := keyDigest(public)
	if err != nil {
		return Grant{}, err
	}
	if name != node || subtle.ConstantTimeCompare(digest, key) != 1 {
		return Grant{}, fmt.Errorf("%w: an expired certificate is only renewed for the node's first key", pki.ErrRequest)
	}
	return a.Issue(public, warrenv1.Role_ROLE_AGENT, node, now)
}

// keyDigest returns the digest of a public key. pki.KeyDigest returns the same digest for a
// certificate with this key.
func keyDigest(public *ecdsa.PublicKey) ([]byte, error) {
	der, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		return nil, fmt.Errorf("encode the public key: %w", err)
	}
	sum := sha256.Sum256(der)
	return sum[:], nil
}

// Issue issues a certificate for a key, a name and a role. It fails with ErrRemoved if the member
// with this name was removed. For a server, `hosts` contains the host names and addresses for which
// the certificate is valid.
func (a *Authority) Issue(public *ecdsa.PublicKey, role warrenv1.Role, name string, now time.Time, hosts ...string) (Grant, error) {
	return a.issue(public, role, name, life(a.store.Snapshot().Cluster().GetSpec()), now, hosts...)
}

func (a *Authority) issue(public *ecdsa.PublicKey, role warrenv1.Role, name string, life time.Duration, now time.Time, hosts ...string) (Grant, error) {
	ca, kept, _, err := a.issuer()
	if err != nil {
		return Grant{}, err
	}
	if IsRemoved(kept, name) {
		return Grant{}, ErrRemoved
	}
	who := pki.Identity{Cluster: a.store.Snapshot().Cluster().GetMeta().GetId(), Role: role, Name: name}
	certificate, err := ca.Issue(public, who, life, now, hosts...)
	if err != nil {
		return Grant{}, err
	}
	return Grant{Certificate: certificate, Roots: kept.GetRoots(), Bridge: kept.GetBridge(), Identity: who}, nil
}

// Token returns the join token of a role, and its expiry time. It creates a new token if `rotate`
// is set or if the old token has expired. The old token is then invalid. `rotate` also makes the
// role's one-time tokens invalid. If ttl is not 0, the returned token expires after this time, even
// if the token already existed.
func (a *Authority) Token(ctx context.Context, role warrenv1.Role, rotate bool, ttl time.Duration) (tokens.Join, time.Time, error) {
	for range maxAttempts {
		ca, kept, k, err := a.issuer()
		if err != nil {
			return tokens.Join{}, time.Time{}, err
		}
		now := time.Now()
		before := tokenOf(kept, role)
		after := nextToken(before, role, rotate, ttl, now)
		token := tokens.Join{Digest: pki.Digest(ca.Certificate), Role: role, Secret: k.tokenSecret(role, after.GetSerial())}
		if after == before {
			return token, after.GetExpiresAt().AsTime(), nil
		}
		after.Hash = token.Hash()
		t := state.New(now)
		state.Update(t, kept, func(changed *statev1.Authority) {
			changed.Tokens = slices.DeleteFunc(changed.GetTokens(), func(t *statev1.JoinToken) bool { return t.GetRole() == role })
			changed.Tokens = append(changed.Tokens, after)
			if rotate {
				changed.OneTimeTokens = slices.DeleteFunc(changed.GetOneTimeTokens(), func(t *statev1.JoinToken) bool { return t.GetRole() == role })
			}
		})
		results, err := a.proposer.Propose(ctx, t)
		if err != nil {
			return tokens.Join{}, time.Time{}, err
		}
		if results == nil {
			return token, after.GetExpiresAt().AsTime(), nil
		}
	}
	return tokens.Join{}, time.Time{}, errTokensBusy
}

func tokenOf(kept *statev1.Authority, role warrenv1.Role) *statev1.JoinToken {
	for _, t := range kept.GetTokens() {
		if t.GetRole() == role {
			return t
		}
	}
	return nil
}

// nextToken returns the record that the state must contain for a role's join token after a call of
// Token. The argument `before` is the current record, or nil if there is no token yet. If nothing
// must change, nextToken returns the current record. The caller sets the hash of a new record.
func nextToken(before *statev1.JoinToken, role warrenv1.Role, rotate bool, ttl time.Duration, now time.Time) *statev1.JoinToken {
	fresh := before == nil || rotate || now.After(before.GetExpiresAt().AsTime())
	if !fresh && ttl == 0 {
		return before
	}
	after := &statev1.JoinToken{Role: role, Serial: before.GetSerial()}
	if fresh {
		after.Serial++
	}
	if ttl == 0 {
		ttl = tokenLife
	}
	after.ExpiresAt = timestamppb.New(now.Add(ttl))
	return after
}
