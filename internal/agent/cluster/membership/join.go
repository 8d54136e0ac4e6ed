package membership

import (
	"context"
	"crypto/ecdsa"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/pki"
	"github.com/cuemby/warren/internal/trust/tokens"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ParseToken parses a join token for an agent. Its errors never contain the token.
func ParseToken(text string) (tokens.Join, error) {
	token, err := tokens.ParseJoin(text)
	if err == nil && token.Role != warrenv1.Role_ROLE_AGENT {
		err = errors.New("this join token is for managers, not for agents: use the token that `warrenctl cluster join-token worker` prints, " +
			"or give this token to the machine's warren-manager")
	}
	return token, err
}

// CheckAddr returns an error unless addr is HOST:PORT.
func CheckAddr(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if number, noNumber := strconv.ParseUint(port, 10, 16); err != nil || host == "" || noNumber != nil || number == 0 {
		return fmt.Errorf("%q is not the address of a manager: it must be HOST:PORT, such as 10.0.0.5:7420", addr)
	}
	return nil
}

// Join makes this machine a member of the token's cluster. It tries the managers in turn until one
// accepts the token. It changes nothing if the machine is already a member of that cluster. Errors
// tell users what to do and are a *connect.Error with one of these codes:
//   - invalid_argument: the token or an address is malformed
//   - failed_precondition: the machine is a member of another cluster, or the clocks are too far
//     apart
//   - unauthenticated: a manager does not accept the token, or is not of the token's cluster
//   - unavailable: no manager was reached
func (m *Membership) Join(ctx context.Context, text string, managers []string) (*pki.Credentials, error) {
	token, err := ParseToken(text)
	if err != nil {
		return nil, rpc.NewError(connect.CodeInvalidArgument, err)
	}
	for _, addr := range managers {
		if err := CheckAddr(addr); err != nil {
			return nil, rpc.NewError(connect.CodeInvalidArgument, err)
		}
	}
	if err := m.lock(ctx); err != nil {
		return nil, err
	}
	defer m.unlock()
	if mine := m.holder.Get(); mine != nil {
		return mine, checkSameCluster(mine, token)
	}
	key, err := m.joiningKey()
	if err != nil {
		return nil, err
	}
	var failures managerErrors
	for _, manager := range managers {
		answer, err := requestCertificate(ctx, manager, token, key)
		if err == nil {
			return m.accept(key, token, answer, manager)
		}
		failures = append(failures, managerError{manager, err})
		if ctx.Err() != nil || isFinal(err) {
			break
		}
	}
	return nil, failures.explain("join the cluster")
}

// checkSameCluster returns an error unless the token belongs to the cluster of which this machine
// is a member.
func checkSameCluster(mine *pki.Credentials, token tokens.Join) error {
	for _, root := range mine.Roots() {
		if pki.Digest(root) == token.Digest {
			return nil
		}
	}
	return newError(connect.CodeFailedPrecondition, "this machine is node %s of cluster %s already, and the join token is of another cluster, or from before the CA was replaced: "+
		"if it is to move, run `warrenctl cluster leave` here first", mine.Identity().Name, mine.Identity().Cluster)
}

// joiningKey returns the private key for joining. The key stays the same until a join succeeds, so
// that every attempt joins as the same node.
func (m *Membership) joiningKey() (*ecdsa.PrivateKey, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.key != nil {
		return m.key, nil
	}
	key, err := pki.NewKey()
	if err == nil {
		m.key = key
	}
	return key, err
}

// requestCertificate sends the join token to one manager, and returns the manager's answer with the
// certificate.
func requestCertificate(ctx context.Context, manager string, token tokens.Join, key *ecdsa.PrivateKey) (*warrenv1.JoinResponse, error) {
	request, err := pki.NewRequest(key, time.Now())
	if err != nil {
		return nil, err
	}
	client, hangUp := dial(manager, pki.PinnedConfig(token.Digest))
	defer hangUp()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	answer, err := client.Join(ctx, &warrenv1.JoinRequest{Token: token.String(), Certificate: request})
	if err != nil {
		return nil, err
	}
	return answer, nil
}

// accept stores a manager's answer, which makes this machine a member.
func (m *Membership) accept(key *ecdsa.PrivateKey, token tokens.Join, answer *warrenv1.JoinResponse, manager string) (*pki.Credentials, error) {
	mine, err := pki.New(key, answer.GetCertificate(), answer.GetRoots(), answer.GetBridge())
	if err == nil {
		err = checkIdentity(mine, key)
	}
	if err == nil {
		err = checkSameCluster(mine, token)
	}
	if err != nil {
		return nil, newError(connect.CodeInternal, "join the cluster: the answer of %s is not valid: %w", manager, err)
	}
	// The addresses can be stored first, because they have no effect until the credentials are saved.
	if err := m.Record.RecordManagers(union(answer.GetManagers(), []string{manager})); err != nil {
		return nil, err
	}
	if err := mine.Save(m.path()); err != nil {
		return nil, fmt.Errorf("join the cluster: %w", err)
	}
	m.mu.Lock()
	m.key = nil
	m.mu.Unlock()
	m.set(mine)
	m.Logger.Info("joined the cluster", "cluster", mine.Identity().Cluster, "node", mine.Identity().Name, "manager", manager, "expires", mine.NotAfter())
	return mine, nil
}

// checkIdentity returns an error unless the certificate was issued to an agent with this key.
func checkIdentity(mine *pki.Credentials, key *ecdsa.PrivateKey) error {
	name, err := pki.NameOf(&key.PublicKey)
	if err != nil {
		return err
	}
	if who := mine.Identity(); who.Role != warrenv1.Role_ROLE_AGENT || who.Name != name || who.Cluster == "" {
		return fmt.Errorf("the certificate is for %s %s of cluster %q, not for agent %s", pki.RoleName(who.Role), who.Name, who.Cluster, name)
	}
	return nil
}

// managerError is the error of a call to one manager.
type managerError struct {
	manager string
	err     error
}

type managerErrors []managerError

// isFinal reports whether the other managers would return the same error, so that they need not be
// tried.
func isFinal(err error) bool {
	switch code := connect.CodeOf(err); code {
	case connect.CodeUnauthenticated, connect.CodeFailedPrecondition, connect.CodeInvalidArgument, connect.CodePermissionDenied:
		return rpc.IsRemote(err)
	}
	return false
}

// explain combines the errors of all managers into one error. This error has the code "unavailable"
// only if the errors of all managers have this code.
func (all managerErrors) explain(what string) error {
	if len(all) == 0 {
		return newError(connect.CodeInvalidArgument, "%s: no address of a manager is known", what)
	}
	code, said := connect.CodeUnavailable, make([]string, 0, len(all))
	for _, r := range all {
		one, text := explain(r.manager, r.err)
		if one != connect.CodeUnavailable {
			code = one
		}
		said = append(said, text)
	}
	return newError(code, "%s: %s", what, strings.Join(said, "; "))
}
