package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// MaxSkew is the largest accepted difference between the clocks of a joining machine and a manager.
// The manager compares its own time with the time in the certificate request. So it also refuses
// every request that is older than MaxSkew.
const MaxSkew = 5 * time.Minute

var (
	// ErrRequest means that a certificate request is invalid.
	ErrRequest = errors.New("the certificate request is invalid")
	// ErrClock means that the difference between two clocks is larger than MaxSkew.
	ErrClock = errors.New("the clocks are too far apart")
)

// NewKey generates a private key: ECDSA on P-256, which every implementation of TLS 1.3 supports.
func NewKey() (*ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate a private key: %w", err)
	}
	return key, nil
}

// NewRequest returns a request for a certificate for this key. `now` is the time at which the
// request is created: managers refuse requests that are too old.
func NewRequest(key *ecdsa.PrivateKey, now time.Time) (*warrenv1.CertificateRequest, error) {
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, fmt.Errorf("create a certificate request: %w", err)
	}
	made := timestamppb.New(now)
	proof, err := ecdsa.SignASN1(rand.Reader, key, proven(csr, made))
	if err != nil {
		return nil, fmt.Errorf("sign a certificate request: %w", err)
	}
	return &warrenv1.CertificateRequest{Csr: csr, MadeAt: made, Proof: proof}, nil
}

// proven returns the digest that the sender of a certificate request signs to prove that it has the
// private key. The digest covers the request and its time.
func proven(csr []byte, made *timestamppb.Timestamp) []byte {
	h := sha256.New()
	h.Write([]byte("warren certificate request 1\x00"))
	h.Write(binary.BigEndian.AppendUint64(nil, uint64(made.AsTime().UnixNano())))
	h.Write(csr)
	return h.Sum(nil)
}

// These constants limit the size of a certificate request. The API's validation rules contain the
// same limits.
const (
	maxRequestBytes = 4096
	maxProofBytes   = 256
)

// Check returns the public key of a certificate request. It first verifies that the sender has the
// private key, and that the request was made at most MaxSkew before or after the time `now`. It
// fails with ErrRequest or ErrClock.
func Check(r *warrenv1.CertificateRequest, now time.Time) (*ecdsa.PublicKey, error) {
	if len(r.GetCsr()) > maxRequestBytes || len(r.GetProof()) > maxProofBytes || r.GetMadeAt().CheckValid() != nil {
		return nil, fmt.Errorf("%w: the request is too large, or contains no valid time", ErrRequest)
	}
	made := r.GetMadeAt().AsTime()
	// The time is checked first because this check is cheap. The checks below do expensive
	// calculations with numbers that an unknown sender has chosen.
	if skew := made.Sub(now); skew > MaxSkew || skew < -MaxSkew {
		return nil, fmt.Errorf("%w: the clock of the requesting machine shows %s, the manager's clock shows %s: set the clocks (NTP) and try again",
			ErrClock, made.Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	csr, err := x509.ParseCertificateRequest(r.GetCsr())
	if err != nil {
		return nil, fmt.Errorf("%w: the request cannot be read: %w", ErrRequest, err)
	}
	key, ok := csr.PublicKey.(*ecdsa.PublicKey)
	if !ok || key.Curve != elliptic.P256() {
		return nil, fmt.Errorf("%w: the key must be ECDSA on P-256", ErrRequest)
	}
	if err := csr.CheckSignature(); err != nil {
		return nil, fmt.Errorf("%w: the signature does not match the key in the request: %w", ErrRequest, err)
	}
	if !ecdsa.VerifyASN1(key, proven(r.GetCsr(), r.GetMadeAt()), r.GetProof()) {
		return nil, fmt.Errorf("%w: the proof was not made with the private key for this request", ErrRequest)
	}
	return key, nil
}
