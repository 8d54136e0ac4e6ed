package authority

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"

	"github.com/cuemby/warren/internal/trust/pki"
	"github.com/cuemby/warren/internal/trust/tokens"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Key is the cluster's key. It is the only secret of the managers that is not in the replicated
// state. Keys for different purposes are derived from it.
type Key struct{ secret []byte }

// NewKey returns a new random key.
func NewKey() Key {
	secret := make([]byte, secretBytes)
	rand.Read(secret) // cannot fail: crypto/rand would end the program instead
	return Key{secret}
}

// ParseKey returns a key from the bytes that another manager has sent.
func ParseKey(secret []byte) (Key, error) {
	if len(secret) != secretBytes {
		return Key{}, fmt.Errorf("the cluster's key has %d bytes, not %d", len(secret), secretBytes)
	}
	return Key{bytes.Clone(secret)}, nil
}

// Secret returns the bytes of the key, for a manager that joins and for backups. Whoever has both
// these bytes and the state can act as the cluster.
func (k Key) Secret() []byte { return bytes.Clone(k.secret) }

// Equal compares two keys in constant time.
func (k Key) Equal(other Key) bool { return subtle.ConstantTimeCompare(k.secret, other.secret) == 1 }

// String returns a fixed text, so that no log ever contains the key.
func (Key) String() string { return "the cluster's key" }

// GoString returns the same text as String, for the format %#v.
func (k Key) GoString() string { return k.String() }

// Seal encrypts and authenticates a text. Open decrypts the text only with the same purpose.
func (k Key) Seal(purpose string, text []byte) ([]byte, error) {
	if len(k.secret) != secretBytes {
		return nil, errNoKey
	}
	return Seal(k.secret, purpose, text)
}

// Open decrypts a text that Seal has encrypted for the same purpose.
func (k Key) Open(purpose string, sealed []byte) ([]byte, error) {
	if len(k.secret) != secretBytes {
		return nil, errNoKey
	}
	text, err := Unseal(k.secret, purpose, sealed)
	if err != nil {
		return nil, fmt.Errorf("the cluster's key on this manager does not match the cluster's state: %s: %w", purpose, err)
	}
	return text, nil
}

var errNoKey = errors.New("this manager does not have the cluster's key")

// tokenSecret returns the secret part of a role's join token. It derives the secret from the
// cluster's key and the token's serial number. A manager can therefore show an existing token
// again, although the state contains only the token's hash.
func (k Key) tokenSecret(role warrenv1.Role, serial uint64) []byte {
	mac := hmac.New(sha256.New, k.secret)
	fmt.Fprintf(mac, "warren join token\x00%s\x00%d", pki.RoleName(role), serial)
	return mac.Sum(nil)[:tokens.JoinSecretBytes]
}
