package membership

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"time"
)

const (
	// The wait after a failed join starts with minJoinWait and doubles up to maxJoinWait.
	minJoinWait = time.Second
	maxJoinWait = 30 * time.Second
	// maxTokenFile limits how many bytes of a token file are read. Files with a token are smaller.
	maxTokenFile = 4 << 10
)

// Unattended is the configuration of a machine that joins a cluster by itself, without a command
// from a user.
type Unattended struct {
	// Token is the join token. Without it, the token is read from TokenFile before every attempt.
	Token, TokenFile string
	Managers         []string
}

// Given reports whether a token or a file is configured.
func (u Unattended) Given() bool { return u.Token != "" || u.TokenFile != "" }

func (u Unattended) token() (string, error) {
	if u.Token != "" {
		return u.Token, nil
	}
	f, err := os.Open(u.TokenFile)
	if err != nil {
		return "", fmt.Errorf("read the join token: %w", err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxTokenFile))
	if err != nil {
		return "", fmt.Errorf("read the join token: %w", err)
	}
	return string(text), nil
}

// JoinUnattended tries to join until this machine is a member or ctx ends. It calls `problem` with
// the error of each failed attempt, and with nil when it returns.
func (m *Membership) JoinUnattended(ctx context.Context, u Unattended, problem func(error)) {
	defer problem(nil)
	last := ""
	for wait := minJoinWait; ; wait = min(2*wait, maxJoinWait) {
		changed := m.watch()
		token, err := u.token()
		if err != nil && m.holder.Get() != nil {
			return // a member does not need the file any more
		}
		if err == nil {
			_, err = m.Join(ctx, token, u.Managers)
		}
		switch {
		case err == nil || ctx.Err() != nil:
			return
		case m.holder.Get() != nil: // joined by a command, or by an earlier attempt
			m.Logger.Warn("the configured join token is not used", "error", err)
			return
		}
		problem(err)
		if text := err.Error(); text != last {
			last = text
			m.Logger.Warn("cannot join the cluster yet; retrying", "error", err)
		}
		timer := time.NewTimer(wait/2 + rand.N(wait/2))
		select {
		case <-timer.C:
		case <-changed:
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil {
			return
		}
	}
}
