package swarm

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/common"
	"github.com/moby/moby/api/types/network"
	docker "github.com/moby/moby/api/types/swarm"

	"github.com/cuemby/warren/internal/model/specs"
)

// stackLabel is the label that `docker stack deploy` gives to everything in a stack.
const stackLabel = specs.StackLabel

const (
	// readTimeout limits the time to read everything.
	readTimeout = time.Minute
	// maxResponse limits the size of one response.
	maxResponse = 256 << 20
)

// Swarm is the content of a Docker Swarm.
type Swarm struct {
	services []docker.Service
	networks []dockerNetwork
	configs  []docker.Config
	secrets  []docker.Config // secrets have the same fields, but no data
	nodes    []docker.Node
	tasks    []task
	self     string // the id of the node that answered
	adopted  string // the stack for services that had none, or empty
}

// dockerNetwork and task leave out the addresses, which the package does not need. Older daemons write
// some of them in a form that Docker's current types refuse, such as a gateway with a prefix length.
type (
	dockerNetwork struct {
		network.Network
		IPAM json.RawMessage
	}
	task struct {
		docker.Task
		Spec, NetworksAttachments json.RawMessage
	}
)

// Read reads a Swarm from the Docker daemon of one of its managers. The parameter `host` is the
// daemon's socket, written as unix:///var/run/docker.sock.
func Read(ctx context.Context, host string) (*Swarm, error) {
	path, ok := strings.CutPrefix(host, "unix://")
	if !ok || path == "" {
		return nil, fmt.Errorf("%q is not a socket, such as unix:///var/run/docker.sock: to read from another machine, run `ssh -L /tmp/docker.sock:/var/run/docker.sock MACHINE`, and use unix:///tmp/docker.sock", host)
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}}
	defer transport.CloseIdleConnections()
	d := &daemon{http: http.Client{Transport: transport}}
	s := &Swarm{}
	if err := d.read(ctx, s); err != nil {
		return nil, fmt.Errorf("read the Swarm from %s: %w", host, err)
	}
	return s, nil
}

// daemon is a client of a Docker daemon.
type daemon struct {
	http http.Client
	// version is the newest version of the API that the daemon has. Docker plans to refuse paths
	// without a version.
	version string
}

func (d *daemon) read(ctx context.Context, s *Swarm) error {
	res, err := d.request(ctx, "/_ping")
	if err != nil {
		return err
	}
	_ = res.Body.Close()
	d.version = res.Header.Get("Api-Version")
	var info struct{ Swarm docker.Info }
	if err := d.get(ctx, "/info", &info); err != nil {
		return err
	}
	if reason := info.Swarm.Error; reason != "" { // for example, the Swarm is locked
		return errors.New(reason)
	}
	if !info.Swarm.ControlAvailable {
		return errors.New("this machine is not a manager of a Swarm: run the command on one of the managers, or name the socket of one with --docker-host")
	}
	s.self = info.Swarm.NodeID
	var services []struct {
		ID   string
		Spec struct {
			docker.ServiceSpec
			Networks []docker.NetworkAttachmentConfig // old clients put the networks here
		}
	}
	for _, list := range []struct {
		path string
		into any
	}{
		{"/services", &services}, {"/networks", &s.networks}, {"/configs", &s.configs}, {"/secrets", &s.secrets}, {"/nodes", &s.nodes}, {"/tasks", &s.tasks},
	} {
		if err := d.get(ctx, list.path, list.into); err != nil {
			return err
		}
	}
	for _, svc := range services {
		if template := &svc.Spec.TaskTemplate; len(template.Networks) == 0 {
			template.Networks = svc.Spec.Networks
		}
		s.services = append(s.services, docker.Service{ID: svc.ID, Spec: svc.Spec.ServiceSpec})
	}
	if err := d.readHidden(ctx, s); err != nil {
		return err
	}
	slices.SortFunc(s.services, func(a, b docker.Service) int { return cmp.Compare(a.Spec.Name, b.Spec.Name) })
	slices.SortFunc(s.secrets, byName)
	slices.SortFunc(s.configs, byName)
	slices.SortFunc(s.nodes, func(a, b docker.Node) int { return cmp.Compare(a.Description.Hostname, b.Description.Hostname) })
	return nil
}

// readHidden reads the networks of services that Docker's list of networks does not contain. A
// Swarm has its own objects for the networks `host` and `bridge`, with other ids than those of the
// nodes, and Docker returns these objects only by id.
func (d *daemon) readHidden(ctx context.Context, s *Swarm) error {
	for _, svc := range s.services {
		for _, a := range svc.Spec.TaskTemplate.Networks {
			if s.network(a.Target).ID != "" {
				continue
			}
			var hidden dockerNetwork
			if err := d.get(ctx, "/networks/"+url.PathEscape(a.Target), &hidden); err != nil {
				return fmt.Errorf("find a network of the service %s: %w", svc.Spec.Name, err)
			}
			s.networks = append(s.networks, hidden)
		}
	}
	return nil
}

func byName(a, b docker.Config) int { return cmp.Compare(a.Spec.Name, b.Spec.Name) }

// get reads the answer to a request into a Go value.
func (d *daemon) get(ctx context.Context, path string, into any) error {
	res, err := d.request(ctx, path)
	if err != nil {
		return err
	}
	defer func() { _ = res.Body.Close() }()
	if err := json.NewDecoder(io.LimitReader(res.Body, maxResponse)).Decode(into); err != nil {
		return fmt.Errorf("read the answer to GET %s: %w", path, err)
	}
	return nil
}

func (d *daemon) request(ctx context.Context, path string) (*http.Response, error) {
	address := "http://docker" + path
	if d.version != "" {
		address = "http://docker/v" + d.version + path
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, http.NoBody)
	if err != nil {
		return nil, err
	}
	res, err := d.http.Do(req)
	if op := new(net.OpError); errors.As(err, &op) {
		return nil, op // without the made-up URL
	}
	if err != nil {
		return nil, err
	}
	if res.StatusCode == http.StatusOK {
		return res, nil
	}
	defer func() { _ = res.Body.Close() }()
	var failure common.ErrorResponse
	if json.NewDecoder(io.LimitReader(res.Body, 1<<20)).Decode(&failure) != nil || failure.Message == "" {
		failure.Message = res.Status
	}
	return nil, fmt.Errorf("GET %s: %s", path, failure.Message)
}

// Stacks returns the names of all stacks, sorted.
func (s *Swarm) Stacks() []string {
	var names []string
	for _, svc := range s.services {
		if name := svc.Spec.Labels[stackLabel]; name != "" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Single returns the names of the services that belong to no stack.
func (s *Swarm) Single() []string {
	var names []string
	for _, svc := range s.services {
		if svc.Spec.Labels[stackLabel] == "" {
			names = append(names, svc.Spec.Name)
		}
	}
	return names
}

// Adopt puts the services that belong to no stack into a stack, so that they can be imported too.
// It reports whether the name was free.
func (s *Swarm) Adopt(stack string) bool {
	if slices.ContainsFunc(s.Stacks(), func(other string) bool { return deployName(other) == deployName(stack) }) {
		return false
	}
	s.adopted = stack
	for i := range s.services {
		if spec := &s.services[i].Spec; spec.Labels[stackLabel] == "" {
			labels := map[string]string{stackLabel: stack}
			maps.Copy(labels, spec.Labels)
			spec.Labels = labels
		}
	}
	return true
}

// hostname returns the hostname of a node. If the node was removed, it returns the id.
func (s *Swarm) hostname(id string) string {
	for _, n := range s.nodes {
		if n.ID == id {
			return cmp.Or(n.Description.Hostname, id)
		}
	}
	return id
}
