package proxy

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// backendKey identifies a service that routes of other services call. It contains the stack, so that a
// service of another stack cannot receive these calls by taking the name of a removed service.
type backendKey struct{ stack, name string }

// backends connects the routes that call a service, such as an auth service, with the tasks of this
// service. Either side can arrive first. Its methods must not be called at the same time.
type backends struct {
	services map[backendKey]*service
	targets  map[backendKey]map[uint32]*sharedTarget // by port
	// revived is called when a target without tasks has received one.
	revived func(*target)
}

type sharedTarget struct {
	target
	users int
}

// backend is a path of a service that the proxy calls. It is immutable.
type backend struct {
	key backendKey
	// route leads to the tasks of the service. It is in no hostTable.
	route *route
	path  string // with the query
}

// use returns the backend for a route. The caller must release it when the route is removed.
func (all *backends) use(spec *warrenv1.RouteBackend) *backend {
	key := backendKey{spec.GetStack(), spec.GetService()}
	if all.targets[key] == nil {
		all.targets[key] = map[uint32]*sharedTarget{}
	}
	t := all.targets[key][spec.GetPort()]
	if t == nil {
		t = &sharedTarget{target: target{port: spec.GetPort()}}
		all.targets[key][t.port] = t
		all.fill(key, &t.target)
	}
	t.users++
	b := &backend{key: key, path: spec.GetPath(), route: &route{service: &serviceName{name: key.name}, target: &t.target}}
	if spec.GetHttps() {
		b.route.protocol = warrenv1.TaskProtocol_TASK_PROTOCOL_HTTPS
	}
	return b
}

func (all *backends) release(b *backend) {
	ports := all.targets[b.key]
	t := ports[b.route.target.port]
	if t.users--; t.users > 0 {
		return
	}
	t.remove()
	if delete(ports, t.port); len(ports) == 0 {
		delete(all.targets, b.key)
	}
}

// set records the current tasks of a service. `key` is the zero value if the service was removed.
func (all *backends) set(s *service, key backendKey) {
	if old := s.key; old != key && all.services[old] == s {
		delete(all.services, old)
		all.refill(old)
	}
	if s.key = key; key != (backendKey{}) {
		all.services[key] = s
		all.refill(key)
	}
}

func (all *backends) refill(key backendKey) {
	for _, t := range all.targets[key] {
		all.fill(key, &t.target)
	}
}

func (all *backends) fill(key backendKey, t *target) {
	s, previous := cmp.Or(all.services[key], &service{}), t.pool.Load()
	next := newPool(s.groups, s.tasks, t.port, previous)
	t.publish(next)
	if previous != nil && previous.weight == 0 && next.weight > 0 {
		all.revived(t)
	}
}

// maxAnswer limits the body of a backend's answer in bytes, because the proxy keeps it in memory.
const maxAnswer = 1 << 20

var errLongAnswer = errors.New("the answer is larger than 1 MiB")

// answer is a complete response of a backend.
type answer struct {
	status int
	header http.Header
	body   []byte
}

func (a *answer) succeeded() bool { return a.status >= 200 && a.status <= 299 }

// call sends a GET request to a task of a backend. The result counts for the rollouts of the backend's
// service, and not for those of the route's service.
func (x *exchange) call(ctx context.Context, b *backend, host, path string, header http.Header) (*answer, error) {
	address, err := url.ParseRequestURI(path)
	if err != nil {
		return nil, err
	}
	address.Scheme = b.route.scheme()
	own := &exchange{proxy: x.proxy, route: b.route, client: x.client, incoming: x.incoming, request: &Request{}}
	defer func() {
		own.attempt.end()
		own.private.end()
	}()
	response, err := own.balance(newGet(ctx, address, host, header), "")
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	return readAnswer(response)
}

func newGet(ctx context.Context, address *url.URL, host string, header http.Header) *http.Request {
	return (&http.Request{Method: http.MethodGet, URL: address, Host: host, Header: header}).WithContext(ctx)
}

func readAnswer(response *http.Response) (*answer, error) {
	defer response.Body.Close()
	if response.StatusCode < http.StatusOK || response.StatusCode > 999 {
		return nil, invalidStatus(response.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxAnswer+1))
	if err == nil && len(body) > maxAnswer {
		err = errLongAnswer
	}
	if err != nil {
		return nil, err
	}
	return &answer{response.StatusCode, response.Header, body}, nil
}
