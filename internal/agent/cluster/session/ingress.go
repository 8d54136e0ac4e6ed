package session

import (
	"context"
	"errors"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Ingress is warren-ingress on this node.
type Ingress interface {
	// Receive applies files and settings that a manager has sent. It does not wait for
	// warren-ingress.
	Receive(*warrenv1.SharedFiles)
	// Configure sets where the files are kept. It does not block.
	Configure(where warrenv1.SecretsOnNodes)
	// Certificates returns the state of the certificates.
	Certificates() ([]*warrenv1.CertificateState, error)
	// Renew replaces the certificate of a host name, and returns the state of the new one.
	Renew(ctx context.Context, host string, revoke bool) (*warrenv1.CertificateState, error)
	// ReadAccess reads the access log of a service, as Logs.Read reads the output of a task.
	ReadAccess(ctx context.Context, service string, selection *warrenv1.LogSelection, emit func(lines []*warrenv1.LogLine, caughtUp bool) error) error
}

// noIngress is used if Options.Ingress is nil.
type noIngress struct{}

var errNoIngress = errors.New("this node does not support warren-ingress")

func (noIngress) Receive(*warrenv1.SharedFiles)     {}
func (noIngress) Configure(warrenv1.SecretsOnNodes) {}
func (noIngress) Certificates() ([]*warrenv1.CertificateState, error) {
	return nil, errNoIngress
}
func (noIngress) Renew(context.Context, string, bool) (*warrenv1.CertificateState, error) {
	return nil, errNoIngress
}
func (noIngress) ReadAccess(context.Context, string, *warrenv1.LogSelection, func([]*warrenv1.LogLine, bool) error) error {
	return errNoIngress
}

// sendCertificates sends the state of certificates, unless the parameter err is set.
func (s *relayStream) sendCertificates(states []*warrenv1.CertificateState, err error) error {
	if err != nil {
		return err
	}
	return s.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Certificates{
		Certificates: &warrenv1.CertificateStates{Certificates: states},
	}})
}
