package forward

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/trust/pki"
)

const (
	// probeTimeout limits how long this manager probes the other managers before it refuses a call.
	probeTimeout = 500 * time.Millisecond
	// probeValidity is how long the results of the probes are reused.
	probeValidity = 2 * time.Second
)

// peerState describes whether another manager answers.
type peerState struct {
	Peer
	err error // nil if the manager answers
}

// probes checks which managers answer, to explain why there is no leader. Concurrent callers share
// the results.
type probes struct {
	timeout time.Duration // probeTimeout, or longer in tests
	mu      sync.Mutex
	at      time.Time
	results []peerState
}

func (p *probes) check(ctx context.Context, peers []Peer, credentials *pki.Holder) []peerState {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.at) < probeValidity {
		return p.results
	}
	// Callers share the results, so the probes continue when the caller that has started them
	// disconnects.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.timeout)
	defer cancel()
	results := make([]peerState, len(peers))
	var probing sync.WaitGroup
	for i, peer := range peers {
		probing.Go(func() { results[i] = peerState{peer, probe(ctx, peer, credentials)} })
	}
	probing.Wait()
	p.results, p.at = results, time.Now()
	return results
}

// probe returns nil if the manager answers at its address.
func probe(ctx context.Context, peer Peer, credentials *pki.Holder) error {
	dialer := tls.Dialer{Config: managerConfig(credentials, peer.ID)}
	conn, err := dialer.DialContext(ctx, "tcp", peer.Addr)
	switch failed := new(net.OpError); {
	case err == nil:
		return conn.Close()
	case ctx.Err() != nil:
		return fmt.Errorf("no answer within %s", probeTimeout)
	case errors.As(err, &failed):
		return failed.Err
	}
	return err
}
