package registryclient

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"

	"github.com/cuemby/warren/internal/registry/registryhosts"
	"github.com/cuemby/warren/internal/rpc/outbound"
)

// loginTime limits how long a credential helper may take. It is longer than wholeTime, because the
// helper may ask the user for a passphrase.
const loginTime = 30 * time.Second

// idleTime is how long an unused connection stays open.
const idleTime = 30 * time.Second

// hostsDirs are the folders with this machine's settings for registries.
var hostsDirs = registryhosts.DefaultDirs

// Logins is a function that returns the login for a host.
type Logins func(ctx context.Context, host string) (authn.Authenticator, error)

func endpointsOf(ctx context.Context, registry name.Registry, connectTime time.Duration, cas ...string) ([]registryhosts.Endpoint, error) {
	host := registry.RegistryStr()
	access := registryhosts.Access{Dirs: hostsDirs, CAs: cas}
	if registry.Scheme() == "http" { // on this machine or in a private network
		access.Insecure, _ = registryhosts.ParseInsecure([]string{host}) // only ranges can be invalid
	}
	settings := host
	if host == name.DefaultRegistry {
		settings = "docker.io"
	}
	endpoints, err := access.Endpoints(ctx, settings)
	if err != nil && !errors.Is(err, fs.ErrPermission) { // some files are only for root
		return nil, err
	}
	if len(endpoints) == 0 {
		direct := &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: dialer(connectTime), TLSHandshakeTimeout: connectTime,
			IdleConnTimeout: idleTime, TLSClientConfig: outbound.Trust(nil, cas),
		}
		endpoints = []registryhosts.Endpoint{{Host: host, Transport: direct}}
	}
	return endpoints, nil
}

// DockerLogins returns the login that `docker login` has stored for a host. It implements Logins.
func DockerLogins(ctx context.Context, host string) (authn.Authenticator, error) {
	if host == "registry-1.docker.io" {
		host = name.DefaultRegistry
	}
	registry, err := name.NewRegistry(host)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, loginTime)
	defer cancel()
	type answer struct {
		login authn.Authenticator
		err   error
	}
	answered := make(chan answer, 1)
	go func() { // the keychain runs credential helpers without a limit
		login, err := authn.DefaultKeychain.Resolve(registry)
		answered <- answer{login, err}
	}()
	select {
	case a := <-answered:
		return a.login, a.err
	case <-ctx.Done():
		return nil, errors.New("the credential helper for this registry does not answer")
	}
}
