package pki

import (
	"crypto/tls"
	"fmt"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// PeerServerConfig returns the TLS configuration of an agent that serves other agents of the cluster.
// The function `accepts` reports whether a node with this id still belongs to the cluster.
func (h *Holder) PeerServerConfig(accepts func(node string) bool) *tls.Config {
	config := h.ServerConfig()
	config.ClientAuth, config.NextProtos = tls.RequireAnyClientCert, nil
	config.VerifyConnection = func(s tls.ConnectionState) error {
		node, err := h.verifyAgent(s)
		if err == nil && !accepts(node) {
			err = fmt.Errorf("node %s does not belong to the cluster any more", node)
		}
		return err
	}
	return config
}

// PeerClientConfig returns the TLS configuration of an agent that connects to the agent of the node with
// this id.
func (h *Holder) PeerClientConfig(id string) *tls.Config {
	config := h.ClientConfig()
	config.NextProtos = nil
	config.VerifyConnection = func(s tls.ConnectionState) error {
		node, err := h.verifyAgent(s)
		if err == nil && node != id {
			err = fmt.Errorf("the agent at this address belongs to node %s, not to node %s", node, id)
		}
		return refusedPeer(err)
	}
	return config
}

// verifyAgent returns the id of the node whose agent is at the other end of a connection.
func (h *Holder) verifyAgent(s tls.ConnectionState) (node string, err error) {
	c := h.Get()
	if c == nil {
		return "", ErrNone
	}
	who, err := c.Verify(s.PeerCertificates, time.Now())
	if err != nil {
		return "", err
	}
	if who.Role != warrenv1.Role_ROLE_AGENT {
		return "", fmt.Errorf("the other side is not an agent but %s %s", RoleName(who.Role), who.Name)
	}
	return who.Name, nil
}
