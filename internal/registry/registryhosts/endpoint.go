package registryhosts

import (
	"context"
	"maps"
	"net/http"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
)

// Endpoint is a host that serves the images of a registry: the registry itself or a mirror. Code
// that does not use containerd's client library needs this type.
type Endpoint struct {
	// Host is the host:port of the endpoint, for which Login returns the credentials.
	Host string
	// Transport redirects requests for the registry to this endpoint.
	Transport http.RoundTripper
}

// Endpoints returns the hosts of a registry that may resolve tags to digests, in the same order as
// Hosts. It returns none if no folder in Dirs contains settings for the registry.
func (a Access) Endpoints(ctx context.Context, registry string) ([]Endpoint, error) {
	dir, err := a.Dir(registry)
	if err != nil || dir == "" {
		return nil, err
	}
	hosts, err := a.Hosts(ctx, registry, func(next http.RoundTripper) http.RoundTripper { return next })
	if err != nil {
		return nil, err
	}
	var endpoints []Endpoint
	for _, host := range hosts {
		if !host.Capabilities.Has(docker.HostCapabilityResolve) {
			continue
		}
		endpoints = append(endpoints, Endpoint{Host: host.Host, Transport: redirected{host: host, registry: registry}})
	}
	return endpoints, nil
}

// redirected is an HTTP transport that sends the requests for a registry to one of its hosts, such
// as a mirror.
type redirected struct {
	host     docker.RegistryHost
	registry string
}

// RoundTrip implements http.RoundTripper.
func (r redirected) RoundTrip(request *http.Request) (*http.Response, error) {
	path, isAPI := strings.CutPrefix(request.URL.Path, "/v2/")
	if isAPI && usualKey(request.URL.Host) == usualKey(r.registry) {
		request = request.Clone(request.Context())
		request.URL.Scheme, request.URL.Host, request.Host = r.host.Scheme, r.host.Host, ""
		request.URL.Path = strings.TrimSuffix(r.host.Path, "/") + "/" + path
		maps.Copy(request.Header, r.host.Header)
		if usualKey(r.host.Host) != usualKey(r.registry) { // mirrors of several registries need the name
			query := request.URL.Query()
			query.Set("ns", r.registry)
			request.URL.RawQuery = query.Encode()
		}
	}
	return r.host.Client.Transport.RoundTrip(request)
}
