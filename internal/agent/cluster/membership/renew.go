package membership

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// The wait after a failed renewal starts with minRetry and doubles up to maxRetry.
	minRetry = time.Second
	maxRetry = 5 * time.Minute
	// maxExpiredRetry is the longest wait after the certificate has expired.
	maxExpiredRetry = 30 * time.Second
	// maxTimer limits how long Maintain waits before it looks at the clock again. Somebody may set
	// the clock during the wait, and then the certificate may expire earlier than expected.
	maxTimer = time.Hour
)

// Maintain keeps the certificate valid until ctx ends or the machine leaves its cluster. It renews
// the certificate before it expires, and also when the cluster replaces its CA.
func (m *Membership) Maintain(ctx context.Context) {
	for ctx.Err() == nil {
		changed := m.watch()
		mine := m.holder.Get()
		if mine == nil {
			return
		}
		if !m.maintain(ctx, mine, changed) {
			return
		}
	}
}

// maintain keeps the certificate of the given credentials valid. It returns true when these
// credentials were replaced or deleted, and false when ctx ends.
func (m *Membership) maintain(ctx context.Context, mine *pki.Credentials, changed <-chan struct{}) bool {
	due, retry := mine.RenewAt(), minRetry
	if !mine.Current() {
		due = time.Now()
	}
	for {
		timer := time.NewTimer(min(time.Until(due), maxTimer))
		select {
		case <-changed:
			timer.Stop()
			return true
		case <-ctx.Done():
			timer.Stop()
			return false
		case d := <-m.directories:
			timer.Stop()
			if err := m.applyCAs(ctx, d); err != nil && ctx.Err() == nil {
				m.Logger.Error("cannot use the new CAs of the cluster", "error", err)
			}
			continue // applyCAs has closed changed if the credentials are new
		case <-timer.C:
		}
		if time.Now().Before(due) {
			continue
		}
		err := m.Renew(ctx)
		switch {
		case err == nil:
			return true
		case ctx.Err() != nil:
			return false
		}
		m.Logger.Warn("cannot renew the certificate yet", "error", err, "expires", mine.NotAfter(), "retry", retry)
		due = time.Now().Add(retry/2 + rand.N(retry/2))
		retry = min(2*retry, maxRetry, maxWait(time.Until(mine.NotAfter())))
	}
}

// maxWait returns how long to wait at most between two renewals, if the certificate is still valid
// for the time `left`. With an expired certificate, the node has no session, so it must not wait
// long after the managers have returned.
func maxWait(left time.Duration) time.Duration {
	if left <= 0 {
		return maxExpiredRetry
	}
	return max(minRetry, left/8)
}

// applyCAs stores the cluster's CAs if they have changed.
func (m *Membership) applyCAs(ctx context.Context, d *warrenv1.Directory) error {
	if err := m.lock(ctx); err != nil {
		return err
	}
	defer m.unlock()
	mine := m.holder.Get()
	if mine == nil || mine.Trusts(d.GetRoots(), d.GetBridge()) {
		return nil
	}
	after, err := mine.Trusting(d.GetRoots(), d.GetBridge())
	if err != nil {
		return err
	}
	if err := after.Save(m.path()); err != nil {
		return err
	}
	m.set(after)
	m.Logger.Info("the cluster's CAs have changed", "cas", len(after.Roots()), "current", after.Current())
	return nil
}

// Renew requests a new certificate from the managers in turn. The key stays the same, and so does
// the node's id, which is derived from the key.
func (m *Membership) Renew(ctx context.Context) error {
	if err := m.lock(ctx); err != nil {
		return err
	}
	defer m.unlock()
	mine := m.holder.Get()
	if mine == nil {
		return pki.ErrNone
	}
	var failures managerErrors
	for _, manager := range m.Addrs() {
		answer, err := m.requestRenewal(ctx, manager, mine)
		if err == nil {
			return m.applyRenewal(mine, answer)
		}
		failures = append(failures, managerError{manager, err})
		if ctx.Err() != nil || isFinal(err) {
			break
		}
	}
	return failures.explain("renew the certificate")
}

func (m *Membership) requestRenewal(ctx context.Context, manager string, mine *pki.Credentials) (*warrenv1.RenewResponse, error) {
	request, err := pki.NewRequest(mine.Key(), time.Now())
	if err != nil {
		return nil, err
	}
	client, hangUp := dial(manager, m.holder.ClientConfig())
	defer hangUp()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	answer, err := client.Renew(ctx, &warrenv1.RenewRequest{Certificate: request})
	if err != nil {
		return nil, err
	}
	return answer, nil
}

// applyRenewal saves the certificate that a manager has issued, and starts to use it.
func (m *Membership) applyRenewal(before *pki.Credentials, answer *warrenv1.RenewResponse) error {
	after, err := pki.New(before.Key(), answer.GetCertificate(), answer.GetRoots(), answer.GetBridge())
	if err == nil && after.Identity() != before.Identity() {
		err = fmt.Errorf("the certificate is for %v, not for %v", after.Identity(), before.Identity())
	}
	if err == nil {
		err = after.Save(m.path())
	}
	if err != nil {
		return fmt.Errorf("renew the certificate: %w", err)
	}
	m.set(after)
	m.Logger.Info("certificate renewed", "expires", after.NotAfter())
	if before.Issuer(before.Certificate()) != after.Issuer(after.Certificate()) || before.NotAfter().Before(time.Now()) {
		// The cluster has replaced its CA, and the session still uses a certificate of the old CA.
		// Or the managers refuse sessions because the old certificate has expired. So request a new
		// session.
		select {
		case m.reopen <- struct{}{}:
		default: // a new session was requested already
		}
	}
	return nil
}
