package authority

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
)

// secretBytes is the length of a secret, from which an AES-256 key is derived.
const secretBytes = 32

// ErrUnseal is returned for data that cannot be decrypted: it was encrypted with another secret or
// for another purpose, or it was changed. These cases cannot be distinguished.
var ErrUnseal = errors.New("the data was encrypted with another key, or is damaged")

// Seal encrypts and authenticates a text with a secret of 32 bytes, by AES-256-GCM with a random
// nonce. The encryption key is derived from the secret and the purpose, so that Unseal refuses data
// that was sealed for another purpose.
func Seal(secret []byte, purpose string, text []byte) ([]byte, error) {
	b, err := newCipher(secret, purpose)
	if err != nil {
		return nil, err
	}
	return b.Seal(nil, nil, text, []byte(purpose)), nil
}

// Unseal returns the text that was passed to Seal. It returns ErrUnseal if the secret or the
// purpose is not the same as for Seal, or if the sealed data has changed.
func Unseal(secret []byte, purpose string, sealed []byte) ([]byte, error) {
	b, err := newCipher(secret, purpose)
	if err != nil {
		return nil, err
	}
	text, err := b.Open(nil, nil, sealed, []byte(purpose))
	if err != nil {
		return nil, ErrUnseal // the cipher's own error has no more information
	}
	return text, nil
}

func newCipher(secret []byte, purpose string) (cipher.AEAD, error) {
	if len(secret) != secretBytes {
		return nil, fmt.Errorf("the secret has %d bytes instead of %d", len(secret), secretBytes)
	}
	derived, err := hkdf.Key(sha256.New, secret, nil, "warren seal "+purpose, secretBytes)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(derived)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}
