package tokens

import (
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"log/slog"
	"strings"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// JoinSecretBytes is the length of a token's secret in bytes. The secret has 160 random bits and cannot
// be guessed, so it is safe to store a plain digest of it.
const JoinSecretBytes = 20

const joinPrefix = "WRNTKN-1-"

var encoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// Join contains the parts of a join token.
type Join struct {
	// Digest is the digest of the cluster's CA, as returned by pki.Digest.
	Digest string
	// Role is the role that the token's text contains: ROLE_AGENT or ROLE_MANAGER. A user could
	// change this part of the text, so managers decide only by the secret which role a machine
	// gets.
	Role   warrenv1.Role
	Secret []byte
}

var (
	letters = map[warrenv1.Role]string{warrenv1.Role_ROLE_AGENT: "w", warrenv1.Role_ROLE_MANAGER: "m"}
	roles   = map[string]warrenv1.Role{"w": warrenv1.Role_ROLE_AGENT, "m": warrenv1.Role_ROLE_MANAGER}
)

// String returns the token as users copy it.
func (t Join) String() string {
	return joinPrefix + t.Digest + "-" + letters[t.Role] + encoding.EncodeToString(t.Secret)
}

// Hash returns the digest of the secret. Only this digest is stored.
func (t Join) Hash() []byte {
	sum := sha256.Sum256(t.Secret)
	return sum[:]
}

// LogValue returns the token without its secret, so that logs never contain the secret.
func (t Join) LogValue() slog.Value { return slog.StringValue(joinPrefix + t.Digest + "-…") }

// maxJoinLength limits the length of the text that ParseJoin accepts. All tokens are shorter.
const maxJoinLength = 256

// ParseJoin parses a token. Its errors never contain the input, which may be a secret.
func ParseJoin(s string) (Join, error) {
	if len(s) > maxJoinLength {
		return Join{}, errors.New("the text is too long to be a join token: give only the token that `warrenctl cluster join-token worker` prints")
	}
	s = strings.TrimSpace(s)
	rest, ok := strings.CutPrefix(s, joinPrefix)
	if !ok {
		return Join{}, errors.New("the text is not a join token: join tokens begin with " + joinPrefix + ", and `warrenctl cluster join-token worker` prints one")
	}
	digest, secret, _ := strings.Cut(rest, "-")
	letter, secret := secret[:min(1, len(secret))], secret[min(1, len(secret)):]
	decoded, err := encoding.DecodeString(secret)
	token := Join{Digest: digest, Role: roles[letter], Secret: decoded}
	// The base32 decoder ignores line breaks, so several texts decode to the same secret. Only the
	// text that String returns is accepted.
	if err != nil || !pki.IsDigest(digest) || token.Role == 0 || len(decoded) != JoinSecretBytes || token.String() != s {
		return Join{}, errors.New("the join token is damaged or cut off: copy all of what `warrenctl cluster join-token worker` prints")
	}
	return token, nil
}
