package registryclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// checkTime limits how long the check of a login may take. It is longer than wholeTime, because a
// login is not stored if the check fails.
const checkTime = 15 * time.Second

// ErrLoginRefused means that the registry does not accept a user name and password.
var ErrLoginRefused = errors.New("the registry refuses this user name and password")

// StoredLogin returns the login for a registry that `docker login` has stored for the user, in
// Docker's configuration file or with a credential helper. If the user name is empty, the password
// is an identity token. StoredLogin returns nil if there is no login.
func StoredLogin(ctx context.Context, registry string) (*warrenv1.RegistryLogin, error) {
	stored, err := DockerLogins(ctx, addressOf(registry))
	if err != nil {
		return nil, fmt.Errorf("read the login that Docker has stored for %s: %w", registry, err)
	}
	login, err := authn.Authorization(ctx, stored)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the login that Docker has stored for %s: %w", registry, err)
	case login.IdentityToken != "":
		return &warrenv1.RegistryLogin{Password: login.IdentityToken}, nil
	case login.Password == "":
		return nil, nil
	}
	return &warrenv1.RegistryLogin{Username: login.Username, Password: login.Password}, nil
}

// CheckLogin logs in to a registry. It returns ErrLoginRefused if the registry does not accept the
// login, and another error if the registry cannot be asked.
func CheckLogin(ctx context.Context, registry string, login *warrenv1.RegistryLogin) error {
	at, err := name.NewRegistry(addressOf(registry))
	if err != nil {
		return err
	}
	endpoints, err := endpointsOf(ctx, at, background.connect)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, checkTime)
	defer cancel()
	// The last endpoint is the registry itself. The others are its mirrors.
	err = logIn(ctx, at, Authenticator(login), endpoints[len(endpoints)-1].Transport)
	if refused, is := errors.AsType[*transport.Error](err); is && (refused.StatusCode == http.StatusUnauthorized || refused.StatusCode == http.StatusForbidden) {
		return ErrLoginRefused
	}
	if err != nil {
		return brief(ctx, err)
	}
	return nil
}

// Authenticator returns a login in the form that requests to registries need.
func Authenticator(login *warrenv1.RegistryLogin) authn.Authenticator {
	if login.GetUsername() == "" {
		return authn.FromConfig(authn.AuthConfig{IdentityToken: login.GetPassword()})
	}
	return authn.FromConfig(authn.AuthConfig{Username: login.GetUsername(), Password: login.GetPassword()})
}

// logIn requests the registry's base URL with the login, as `docker login` does. If the registry
// uses tokens, it already checks the login when it issues the token for this request.
func logIn(ctx context.Context, at name.Registry, login authn.Authenticator, through http.RoundTripper) error {
	authorized, err := transport.NewWithContext(ctx, at, login, through, nil)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+at.RegistryStr()+"/v2/", http.NoBody)
	if err != nil {
		return err
	}
	response, err := authorized.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(response.Body, 4<<10))
	return transport.CheckError(response, http.StatusOK)
}

// addressOf returns the host that serves a registry.
func addressOf(registry string) string {
	if registry == specs.DockerHub {
		return name.DefaultRegistry
	}
	return registry
}
