package tokens

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"strings"
)

const (
	unlockPrefix      = "WRNKEY-1-"
	unlockSecretBytes = 32
	checksumBytes     = 4
)

// ErrNoUnlockKey means that a text does not have the form of an unlock key.
var ErrNoUnlockKey = errors.New("the text is not an unlock key")

// UnlockKey is an unlock key. Printing it does not show the secret; Text returns it.
type UnlockKey struct{ secret [unlockSecretBytes]byte }

// NewUnlockKey generates a key.
func NewUnlockKey() UnlockKey {
	var k UnlockKey
	rand.Read(k.secret[:]) // never fails: crypto/rand ends the program instead
	return k
}

// UnlockKeyOf returns the key with this secret, which must have 32 bytes.
func UnlockKeyOf(secret []byte) (UnlockKey, error) {
	var k UnlockKey
	if len(secret) != unlockSecretBytes {
		return UnlockKey{}, fmt.Errorf("%w: the secret has %d bytes, not %d", ErrNoUnlockKey, len(secret), unlockSecretBytes)
	}
	copy(k.secret[:], secret)
	return k, nil
}

// Secret returns the 32 secret bytes of the key, with which data is encrypted.
func (k UnlockKey) Secret() []byte { return bytes.Clone(k.secret[:]) }

// Text returns the key with its secret, in the form that users store.
func (k UnlockKey) Text() string {
	return unlockPrefix + encoding.EncodeToString(append(k.Secret(), k.checksum()...))
}

// String returns the text WRNKEY-1-… without the secret, so that logs never contain the secret.
func (UnlockKey) String() string { return unlockPrefix + "…" }

// GoString returns the same text as String, because the format %#v uses GoString.
func (k UnlockKey) GoString() string { return k.String() }

// Equal compares two keys. The comparison always takes the same time, so an attacker cannot learn
// anything about a key from the duration.
func (k UnlockKey) Equal(other UnlockKey) bool {
	return subtle.ConstantTimeCompare(k.secret[:], other.secret[:]) == 1
}

func (k UnlockKey) checksum() []byte {
	sum := sha256.Sum256(append([]byte("warren unlock key\x00"), k.secret[:]...))
	return sum[:checksumBytes]
}

// ParseUnlockKey parses a key. It fails with ErrMalformed. Its errors never contain the input.
func ParseUnlockKey(text string) (UnlockKey, error) {
	text = strings.TrimSpace(text)
	if len(text) < len(unlockPrefix) || !strings.EqualFold(text[:len(unlockPrefix)], unlockPrefix) {
		return UnlockKey{}, fmt.Errorf("%w: unlock keys begin with %s, "+
			"and `warrenctl cluster unlock-key` on an unlocked manager prints the key", ErrNoUnlockKey, unlockPrefix)
	}
	decoded, err := encoding.DecodeString(strings.ToLower(text[len(unlockPrefix):]))
	if err == nil && len(decoded) == unlockSecretBytes+checksumBytes {
		var k UnlockKey
		copy(k.secret[:], decoded)
		if bytes.Equal(decoded[unlockSecretBytes:], k.checksum()) {
			return k, nil
		}
	}
	return UnlockKey{}, fmt.Errorf("%w: the key has a typing error or is incomplete: copy the whole key", ErrNoUnlockKey)
}
