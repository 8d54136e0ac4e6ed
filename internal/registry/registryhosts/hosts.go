package registryhosts

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	"github.com/sirupsen/logrus"

	"github.com/cuemby/warren/internal/rpc/outbound"
)

// DefaultDirs are the folders in which containerd and Docker look for the settings of registries.
var DefaultDirs = []string{"/etc/containerd/certs.d", "/etc/docker/certs.d"}

// Access describes how this machine reaches image registries.
type Access struct {
	// Dirs are folders that contain one folder for each registry, with the name HOST, HOST:PORT or
	// HOST_PORT_. This folder contains a hosts.toml in containerd's format, or certificates in
	// Docker's layout. If several Dirs have a folder for the registry, the first one is used. The
	// folder _default is for all registries without a folder of their own.
	Dirs []string
	// DockerConfig is the path of a Docker config.json with logins. The file may be missing.
	DockerConfig string
	// Insecure contains the registries that may be used without TLS, or with an invalid
	// certificate.
	Insecure Insecure
	// CAs are PEM certificates that all registries may use, in addition to those in Dirs.
	CAs []string
	// Login returns the user and the secret for a host that serves a registry's images, as the
	// function Login does. If it is nil, the logins come from DockerConfig.
	Login func(ctx context.Context, registry, host string) (user, secret string, err error)
}

// Hosts returns the hosts that serve the images of a registry, in the order in which a client must
// try them: the mirrors, and then the registry itself. The function `wrap` can replace the HTTP
// transport of each host by another one.
func (a Access) Hosts(ctx context.Context, registry string, wrap func(http.RoundTripper) http.RoundTripper) ([]docker.RegistryHost, error) {
	insecure, err := a.Insecure.match(registry)
	if err != nil {
		return nil, err
	}
	dir, err := a.Dir(registry)
	if err != nil {
		return nil, fmt.Errorf("read the settings of registry %s: %w", registry, err)
	}
	login := func(host string) (user, secret string, err error) {
		if a.Login != nil {
			return a.Login(ctx, registry, host)
		}
		return Login(ctx, a.DockerConfig, host)
	}
	options := config.HostOptions{HostDir: func(string) (string, error) { return dir, nil }, Credentials: login}
	options.UpdateClient = func(c *http.Client) error {
		if t, ok := c.Transport.(*http.Transport); ok {
			t.TLSClientConfig = outbound.Trust(t.TLSClientConfig, a.CAs)
		}
		return nil
	}
	if insecure {
		options.DefaultScheme = "http" // only if hosts.toml does not name the registry's address
	}
	broken := &firstError{}
	hosts, err := config.ConfigureHosts(log.WithLogger(ctx, broken.logger()), options)(registry)
	if err := cmp.Or(err, broken.err); err != nil {
		return nil, fmt.Errorf("read the settings of registry %s in %s: %w", registry, dir, err)
	}
	wrapped := make(map[*http.Client]bool)
	for i := range hosts {
		if insecure && hosts[i].Host == registry && hosts[i].Scheme == "http" {
			allowInvalidTLS(&hosts[i], login)
		}
		if client := hosts[i].Client; !wrapped[client] {
			wrapped[client] = true
			client.Transport = wrap(client.Transport) // the host's authorizer uses the same client
		}
	}
	return hosts, nil
}

// Dir returns the folder with the settings of a registry, or "" if there is none. A registry's own
// folder is preferred to the folder _default, even if they are in different Dirs.
func (a Access) Dir(registry string) (string, error) {
	fallback := ""
	for _, root := range a.Dirs {
		dir, err := config.HostDirFromRoot(root)(registry)
		switch {
		case errdefs.IsNotFound(err):
		case err != nil:
			return "", err
		case filepath.Base(dir) != "_default":
			return dir, nil
		default:
			fallback = cmp.Or(fallback, dir)
		}
	}
	return fallback, nil
}

// allowInvalidTLS lets containerd connect to an insecure registry over TLS too, and accept any
// certificate, as Docker does.
func allowInvalidTLS(host *docker.RegistryHost, login func(string) (string, string, error)) {
	unchecked := &tls.Config{InsecureSkipVerify: true} //nolint:gosec // the administrator has allowed plain HTTP
	host.Client = &http.Client{Transport: &plainOrTLS{next: docker.DefaultHTTPTransport(unchecked), host: host.Host}}
	host.Authorizer = docker.NewDockerAuthorizer(docker.WithAuthClient(host.Client), docker.WithAuthCreds(login), docker.WithAuthHeader(host.Header))
}

// firstError stores the first error that containerd's package logs while it reads the settings of a
// registry. If a hosts.toml is invalid, the package returns no error: it only logs this, and uses
// the registry without its mirrors and certificates.
type firstError struct{ err error }

func (f *firstError) logger() *log.Entry {
	l := &logrus.Logger{Out: io.Discard, Formatter: new(logrus.TextFormatter), Hooks: make(logrus.LevelHooks), Level: logrus.ErrorLevel}
	l.AddHook(f)
	return logrus.NewEntry(l)
}

// Levels implements logrus.Hook.
func (f *firstError) Levels() []logrus.Level { return []logrus.Level{logrus.ErrorLevel} }

// Fire implements logrus.Hook.
func (f *firstError) Fire(entry *logrus.Entry) error {
	if f.err == nil {
		f.err = errorOf(entry)
	}
	return nil
}

func errorOf(entry *logrus.Entry) error {
	cause, is := entry.Data[logrus.ErrorKey].(error)
	if !is {
		return errors.New(entry.Message)
	}
	type positioned interface { // implemented by go-toml's DecodeError
		error
		Position() (row, column int)
	}
	if at, known := errors.AsType[positioned](cause); known {
		row, _ := at.Position()
		return fmt.Errorf("%s: line %d: %w", entry.Message, row, cause)
	}
	return fmt.Errorf("%s: %w", entry.Message, cause)
}
