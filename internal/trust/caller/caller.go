// Package caller identifies who makes a call: a program on this machine, through the unix socket,
// or the owner of a certificate of the cluster. Packages access and api decide what callers may do.
//
// Start with Identify, which identifies callers, and From, which returns the caller of a call.
package caller

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// TaskHeader is the HTTP header in which an agent names the task that has sent a request of Docker's API.
const TaskHeader = "Warren-Task"

// personPrefix starts the names of people who have signed in. People can often choose their name at
// the identity provider. The names of users and of local accounts cannot contain a colon, so such a
// person never has the name, and with it the rights, of one of them.
const personPrefix = "oidc:"

// SocketGroup is the group that may use the unix sockets, in addition to root. The group need not
// exist.
const SocketGroup = "warren"

// Caller describes who makes a call.
type Caller struct {
	Role warrenv1.Role
	// Name is the id of a member or the name of a user. On the unix socket it is the name of the
	// account, such as root. The name of a person who has signed in starts with "oidc:" (see With).
	Name string
	// Local is set for callers on the same machine, who use the unix socket.
	Local bool
	// Addr is the address of the caller, as host:port. It is empty on the unix socket.
	Addr string
	// Key is the digest of the public key in the caller's certificate. Issuer is the digest of the
	// CA that issued the certificate (pki.Digest). Expires is the time when the certificate
	// expires. For callers on the unix socket, all three are unset.
	Key     []byte
	Issuer  string
	Expires time.Time
	// Subject is set for people who use the dashboard without a certificate: their id at the
	// identity provider. Group is the group of the provider that gives them their role (see
	// DashboardSettings), and SignIn identifies the settings with which they have signed in (see
	// authority.SignInSettings).
	Subject, Group, SignIn string
	// Via is the id of the manager that forwarded the call. It is empty if the caller called
	// directly.
	Via string
	// Task is the id of the task that calls through Docker's API on its node, with the rights of the user
	// who deployed it. Key, Issuer and Expires are then unset. TaskService is the name of its service.
	Task, TaskService string
	// Refused is the reason why the caller's certificate was refused. A caller with a refused
	// certificate has the role anonymous.
	Refused error
	// ExpiredNode is the id of the node whose agent has called with an expired certificate. Key
	// then belongs to this certificate. The managers may renew it.
	ExpiredNode string
}

// String returns the caller's name for people, such as "agent abc" or "root on the unix socket".
func (c Caller) String() string {
	switch {
	case c.Local:
		return c.Name + " on the unix socket"
	case c.Role == warrenv1.Role_ROLE_ANONYMOUS:
		return "a caller without a certificate"
	}
	return pki.RoleName(c.Role) + " " + c.Name
}

type (
	callerKey     struct{}
	connectionKey struct{}
)

// From returns the caller of the API call to which ctx belongs. If the server does not use
// Identify, the caller is anonymous.
func From(ctx context.Context) Caller {
	if c, ok := ctx.Value(callerKey{}).(Caller); ok {
		return c
	}
	return Caller{Role: warrenv1.Role_ROLE_ANONYMOUS}
}

// With returns a copy of ctx that contains the caller c, for the function From. It adds the prefix
// to the name of a person who has signed in, also if an older manager has forwarded the call.
func With(ctx context.Context, c Caller) context.Context {
	if c.Subject != "" && !strings.HasPrefix(c.Name, personPrefix) {
		c.Name = personPrefix + c.Name
	}
	return context.WithValue(ctx, callerKey{}, c)
}

// connection remembers the caller at the other end of a connection, so that Identify need not check
// the certificate for every request. Identify checks the certificate at the first request. It
// checks the certificate again when the server trusts other CAs than before, because a caller whose
// certificate is no longer trusted must lose its rights.
type connection struct {
	conn net.Conn

	mu      sync.Mutex
	known   bool
	against *pki.Credentials // the credentials that the certificate was checked against
	who     Caller
}

// Connected makes a server store the connection in the context of each call. Use it as the
// ConnContext of an http.Server.
func Connected(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connectionKey{}, &connection{conn: c})
}

// Identify stores the caller of each request in the request's context, where From finds it. The
// server must use Connected. Each certificate is checked against the current credentials: once for
// each connection, and again when the credentials have changed.
func Identify(credentials *pki.Holder, handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(w, r.WithContext(With(r.Context(), identify(credentials, r))))
	})
}

func identify(credentials *pki.Holder, r *http.Request) Caller {
	c, ok := r.Context().Value(connectionKey{}).(*connection)
	if !ok {
		return Caller{Role: warrenv1.Role_ROLE_ANONYMOUS}
	}
	who := c.identify(credentials.Get(), r.TLS, time.Now())
	if who.Role == warrenv1.Role_ROLE_MANAGER && !who.Local {
		if original, ok := forwardedCaller(r.Header, who.Name); ok {
			return original
		}
	}
	return who
}

func (c *connection) identify(mine *pki.Credentials, state *tls.ConnectionState, now time.Time) Caller {
	c.mu.Lock()
	defer c.mu.Unlock()
	// At the last check, the certificate may have been refused because it was not valid yet. It may
	// be valid now.
	if !c.known || c.against != mine || errors.Is(c.who.Refused, pki.ErrNotYetValid) {
		c.known, c.against, c.who = true, mine, c.find(mine, state, now)
		if !c.who.Local {
			c.who.Addr = c.conn.RemoteAddr().String()
		}
	}
	if !c.who.Expires.IsZero() && now.After(c.who.Expires) {
		gone := expired(c.who.Role, c.who.Name, c.who.Key, fmt.Errorf("%w: it was valid until %s, and the time here is %s", pki.ErrExpired, c.who.Expires.Format(time.RFC3339), now.UTC().Format(time.RFC3339)))
		gone.Addr = c.who.Addr
		return gone
	}
	return c.who
}

// find identifies the caller at the other end of the connection.
func (c *connection) find(mine *pki.Credentials, state *tls.ConnectionState, now time.Time) Caller {
	if local, ok := c.conn.(*net.UnixConn); ok {
		if c.known {
			return c.who // the account at the other end of a unix socket does not change
		}
		return account(local)
	}
	if state == nil || len(state.PeerCertificates) == 0 {
		return anonymous(nil)
	}
	if mine == nil {
		return anonymous(pki.ErrNone)
	}
	leaf := state.PeerCertificates[0]
	who, issuer, err := mine.VerifyIssuer(state.PeerCertificates, now)
	switch {
	case errors.Is(err, pki.ErrExpired):
		return expired(who.Role, who.Name, pki.KeyDigest(leaf), err)
	case err != nil:
		return anonymous(err)
	}
	return Caller{
		Role: who.Role, Name: who.Name,
		Key: pki.KeyDigest(leaf), Issuer: issuer, Expires: leaf.NotAfter,
	}
}

func anonymous(why error) Caller {
	return Caller{Role: warrenv1.Role_ROLE_ANONYMOUS, Refused: why}
}

// expired returns a caller whose certificate has expired. Only agents can renew such a certificate.
func expired(role warrenv1.Role, name string, key []byte, why error) Caller {
	c := anonymous(why)
	if role == warrenv1.Role_ROLE_AGENT {
		c.ExpiredNode, c.Key = name, key
	}
	return c
}

// account returns the user account of the program at the other end of a unix socket. The mode of
// the socket already limits who can connect. This function checks the user again, with the user id
// that the kernel reports.
func account(c *net.UnixConn) Caller {
	uid, gid, err := peerOf(c)
	if err != nil {
		return anonymous(fmt.Errorf("identify the user of the unix socket: %w", err))
	}
	name := strconv.Itoa(int(uid))
	found, err := user.LookupId(name)
	if err == nil {
		name = found.Username
	}
	if uid == 0 || int(uid) == os.Geteuid() || inGroup(found, gid) {
		return Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: name, Local: true}
	}
	return anonymous(fmt.Errorf("user %s is neither root nor in the group %s", name, SocketGroup))
}

func inGroup(u *user.User, primary uint32) bool {
	group, err := user.LookupGroup(SocketGroup)
	if err != nil {
		return false
	}
	if group.Gid == strconv.Itoa(int(primary)) {
		return true
	}
	if u == nil {
		return false
	}
	groups, err := u.GroupIds()
	return err == nil && slices.Contains(groups, group.Gid)
}
