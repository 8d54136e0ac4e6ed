package logforward

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"

	"github.com/cuemby/warren/internal/model/logdriver"
	"github.com/cuemby/warren/internal/rpc/outbound"
	"github.com/cuemby/warren/internal/texts"
)

// answerError is an error about the answer of a receiver. Everybody who can read a task sees the text of
// the error in its status. But the agent can reach servers that these users cannot, so the text
// contains nothing that the receiver has sent. Only the agent's own log contains the answer.
type answerError struct {
	summary string
	answer  string
}

// Error implements error.
func (e answerError) Error() string {
	return e.summary + " (details: `journalctl -u warren-agent` on the node)"
}

// answerOf returns the answer in an error for the agent's log, without the secrets in the driver's options.
// Loggers ignore the result if there is no answer.
func answerOf(err error, r record) slog.Attr {
	if e, ok := errors.AsType[answerError](err); ok {
		masked := outbound.Mask(texts.Head(e.answer, 4*loggedAnswer), logdriver.Secrets(r.Driver, r.Options))
		return slog.String("answer", texts.Head(masked, loggedAnswer)) // only now, so that no secret is cut
	}
	return slog.Attr{}
}

// withoutAnswer converts the error of a library that has read from a receiver. Such errors often quote
// what they have read, so only errors that are known not to do so keep their text.
func withoutAnswer(err error) error {
	if unknown, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return unknown
	}
	if _, ok := errors.AsType[x509.HostnameError](err); ok {
		return answerError{"the receiver's certificate is for another host name", err.Error()}
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return answerError{"the receiver's certificate has expired or is not valid", err.Error()}
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok || errors.Is(err, http.ErrSchemeMismatch) {
		return errors.New("the receiver does not use TLS")
	}
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		if failed.Op == "proxyconnect" { // contains another error
			return &net.OpError{Op: failed.Op, Net: failed.Net, Err: withoutAnswer(failed.Err)}
		}
		return failed
	}
	for _, known := range []error{context.Canceled, context.DeadlineExceeded} {
		if errors.Is(err, known) {
			return known
		}
	}
	if errors.Is(err, io.EOF) {
		return errClosed
	}
	return answerError{"the receiver does not answer as the protocol of the log driver requires", err.Error()}
}
