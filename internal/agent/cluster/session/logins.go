package session

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// loginTimeout limits how long a pull waits for the cluster's login. During an election, a manager
// needs up to 3 s to answer.
const loginTimeout = 5 * time.Second

// Logins asks the manager of the current session for the cluster's logins at image registries. It
// stores no login, so that a new password applies from the next pull.
type Logins struct {
	Logger *slog.Logger

	mu   sync.Mutex
	conn *connection // of the current session; nil if there is none
}

// Get returns the cluster's login for a registry. If the user is empty, the password is an identity
// token. Both are empty if the cluster has no login, or if no manager can be reached.
func (l *Logins) Get(ctx context.Context, registry string) (user, password string) {
	l.mu.Lock()
	conn := l.conn
	l.mu.Unlock()
	if conn == nil {
		return "", ""
	}
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	res, err := conn.client.GetRegistryLogin(ctx, &warrenv1.GetRegistryLoginRequest{Registry: registry})
	switch connect.CodeOf(err) {
	case connect.CodeNotFound, connect.CodeUnimplemented: // older managers have no logins
		return "", ""
	}
	if err != nil {
		l.Logger.Warn("cannot get the login for a registry from the manager; pulling images without a login", "registry", registry, "error", err)
		return "", ""
	}
	return res.GetUsername(), res.GetPassword()
}

// use sets the connection of the current session, or nil.
func (l *Logins) use(conn *connection) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conn = conn
}
