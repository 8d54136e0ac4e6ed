package pull

import (
	"context"
	"sync"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/registry/registryhosts"
)

// ClusterLogin returns the cluster's login for a registry, as registryhosts.Login does for the node's
// own logins. Both results are empty if the cluster has no login for this registry.
type ClusterLogin func(ctx context.Context, registry string) (user, secret string)

// source describes where the login for a registry comes from.
type source int

const (
	fromNode    source = iota // from the node's Docker config.json, or from the cluster if it has none
	fromCluster               // from the cluster
	anonymous                 // no login
)

// logins chooses the login of one Transfer. The node's own login comes first. If the registry
// refuses the node's login, the cluster's login is tried. If the registry refuses the cluster's
// login, too, the image is pulled without a login: a wrong login in the cluster must not prevent
// all nodes from pulling public images.
type logins struct {
	dockerConfig string
	cluster      ClusterLogin

	mu     sync.Mutex
	source source
	used   source // where the last login came from
	asked  bool   // whether user and secret contain the cluster's login
	user   string
	secret string
}

// login implements the field Login of registryhosts.Access.
func (l *logins) login(ctx context.Context, registry, host string) (user, secret string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.source == fromNode {
		user, secret, err = registryhosts.Login(ctx, l.dockerConfig, host)
		if err != nil || secret != "" {
			l.used = fromNode
			return user, secret, err
		}
	}
	// The cluster's login is for the registry itself, and not for its mirrors.
	if l.source == anonymous || specs.RegistryName(host) != specs.RegistryName(registry) {
		return "", "", nil
	}
	l.used = fromCluster
	user, secret = l.ofCluster(ctx, registry)
	return user, secret, nil
}

// ofCluster returns the cluster's login. It asks only once for each Transfer.
func (l *logins) ofCluster(ctx context.Context, registry string) (user, secret string) {
	if !l.asked && l.cluster != nil {
		l.user, l.secret = l.cluster(ctx, specs.RegistryName(registry))
		l.asked = true
	}
	return l.user, l.secret
}

// next chooses another login after the registry has refused the last one. It returns false if there
// is no other login.
func (l *logins) next(ctx context.Context, registry string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, secret := l.ofCluster(ctx, registry)
	if secret == "" || l.source == anonymous {
		return false
	}
	l.source = max(l.source, l.used) + 1
	return true
}
