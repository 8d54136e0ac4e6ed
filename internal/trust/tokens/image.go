package tokens

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/trust/pki"
)

const (
	// imagePrefix marks a token, so that people and programs that search for leaked secrets recognize it.
	imagePrefix = "warren-image-"
	// maxImageTokenBytes limits the size of a token. A certificate has about 600 bytes.
	maxImageTokenBytes = 8 << 10
	// purpose is a part of the signed text. With it, no other signature of the user's key is a token.
	purpose = "warren image token 1\n"
	// timeBytes is the size of the time at the start of a token. After it come the size of the
	// certificate, the certificate and the signature.
	timeBytes, sizeBytes = 8, 2
)

var (
	// ErrNoImageToken means that a text is not a token of a user of this cluster.
	ErrNoImageToken = errors.New("the password is not a token from `warrenctl image token`")
	// ErrImageTokenExpired means that a token is no longer valid.
	ErrImageTokenExpired = errors.New("the token has expired")
)

// NewImageToken returns a token of the user with these credentials. It is valid until a time, and at most as long as
// the user's certificate.
func NewImageToken(user *pki.Credentials, until time.Time) (string, error) {
	certificate := user.Certificate().Raw
	head := binary.BigEndian.AppendUint64(nil, uint64(until.Unix()))
	head = binary.BigEndian.AppendUint16(head, uint16(len(certificate)))
	head = append(head, certificate...)
	digest := sha256.Sum256(append([]byte(purpose), head...))
	signature, err := ecdsa.SignASN1(rand.Reader, user.Key(), digest[:])
	if err != nil {
		return "", fmt.Errorf("sign the token: %w", err)
	}
	return imagePrefix + base64.RawURLEncoding.EncodeToString(append(head, signature...)), nil
}

// ImageUser is a user who has made a token.
type ImageUser struct {
	pki.Identity
	Certificate *x509.Certificate
	Expires     time.Time // of the token, or of the certificate if this is earlier
}

// CheckImageToken returns the user who made a token. The parameter `mine` has the CAs that the caller trusts. It does
// not find out whether the user was removed since.
func CheckImageToken(mine *pki.Credentials, token string, now time.Time) (ImageUser, error) {
	text, found := strings.CutPrefix(strings.TrimSpace(token), imagePrefix)
	if !found || len(text) > maxImageTokenBytes || mine == nil {
		return ImageUser{}, ErrNoImageToken
	}
	raw, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(raw) < timeBytes+sizeBytes {
		return ImageUser{}, ErrNoImageToken
	}
	end := timeBytes + sizeBytes + int(binary.BigEndian.Uint16(raw[timeBytes:]))
	if len(raw) < end {
		return ImageUser{}, ErrNoImageToken
	}
	certificate, err := x509.ParseCertificate(raw[timeBytes+sizeBytes : end])
	if err != nil {
		return ImageUser{}, ErrNoImageToken
	}
	key, ok := certificate.PublicKey.(*ecdsa.PublicKey)
	digest := sha256.Sum256(append([]byte(purpose), raw[:end]...))
	if !ok || !ecdsa.VerifyASN1(key, digest[:], raw[end:]) {
		return ImageUser{}, ErrNoImageToken
	}
	who, err := mine.Verify([]*x509.Certificate{certificate}, now)
	if err != nil {
		return ImageUser{}, fmt.Errorf("the certificate in the token: %w", err)
	}
	until := time.Unix(int64(binary.BigEndian.Uint64(raw)), 0)
	if !pki.IsUser(who.Role) {
		return ImageUser{}, ErrNoImageToken
	}
	if !now.Before(until) {
		return ImageUser{}, fmt.Errorf("%w: it was valid until %s", ErrImageTokenExpired, until.UTC().Format(time.RFC3339))
	}
	if certificate.NotAfter.Before(until) {
		until = certificate.NotAfter
	}
	return ImageUser{who, certificate, until}, nil
}
