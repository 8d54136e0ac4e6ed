package command

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/contexts"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/traceparent"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// DefaultSocket is the socket of a manager on this machine.
const DefaultSocket = "/run/warren/manager.sock"

// Connection contains the flags that select the manager.
type Connection struct {
	Context string   `env:"WARREN_CONTEXT" complete:"context" help:"Context (saved cluster connection) to use. \"local\" means the manager on this machine." placeholder:"NAME"`
	Socket  string   `env:"WARREN_SOCKET" default:"/run/warren/manager.sock" help:"Unix socket of the manager on this machine." placeholder:"PATH"`
	Host    hostFlag `env:"WARREN_HOST" help:"Manager addresses to connect to, separated by commas. Default: the addresses in the context." placeholder:"HOST:PORT"`
	Trace   bool     `help:"Record an OpenTelemetry trace of this command. Prints the trace id to standard error. To send the trace to your collector, warren-manager and warren-agent must run with their own setting --trace-endpoint."`
}

// managerTag is the struct tag of commands, and of groups of commands, that work without a manager:
// manager:"none". With manager:"optional", the command uses a manager, but also works if none can
// be selected. With manager:"changes", the command may add or remove managers, so the context gets
// their addresses again afterwards.
const managerTag = "manager"

// Connect creates the session's client. It does not connect to a manager.
func (s *Session) Connect(parsed *kong.Context) error {
	need := ""
	for n := parsed.Selected(); n != nil && need == ""; n = n.Parent {
		need = n.Tag.Get(managerTag)
	}
	if err := checkNames(parsed); err != nil || need == "none" {
		return err
	}
	if isPlanned(parsed) {
		s.plan = s.showPlan
	}
	s.changesManagers = need == "changes"
	given := Explicit(parsed)
	given["host"] = s.Connection.Host.settle(definesService(parsed), given["host"])
	err := s.SelectManager(given)
	if need == "optional" {
		return nil
	}
	return err
}

// Explicit returns the names of the flags that the user gave on the command line, not in the
// environment.
func Explicit(parsed *kong.Context) map[string]bool {
	given := map[string]bool{}
	for _, p := range parsed.Path {
		if p.Flag != nil {
			given[p.Flag.Name] = true
		}
	}
	return given
}

// SelectManager selects the manager. The first of these that is set decides: the flags --socket and
// --host, --context, WARREN_CONTEXT, WARREN_HOST and WARREN_SOCKET, the current context, the
// manager on this machine.
func (s *Session) SelectManager(given map[string]bool) (err error) {
	c := s.Connection
	socket := client.Options{Socket: cmp.Or(c.Socket, DefaultSocket)}
	options, named := socket, client.Options{Addrs: c.hosts()}
	switch {
	case given["socket"] && !given["host"]:
	case given["host"]:
		options, err = s.inContext(named)
	case c.Context != "":
		options, err = s.inContext(socket)
	case c.Host.managers != "":
		options, err = s.inContext(named)
	case os.Getenv("WARREN_SOCKET") != "":
	default:
		options, err = s.inContext(socket)
	}
	if err == nil {
		options.OnStale = func(since time.Time) { s.Err.Printf("%s", stale(s.Streams, since)) }
		options.Trace, options.Plan = s.trace(), s.plan
		options.Warn = func(text string) { s.Warn(text) }
		s.Client, err = client.New(options)
	}
	if err == nil && s.keeper != nil {
		s.keeper.Ask(managers{s.Client})
	}
	return err
}

// trace returns the traceparent header of the trace to which the command belongs, or an empty
// string if there is no trace. A program that calls warrenctl can set a trace in the environment.
// If there is none and --trace is given, the command starts a new trace.
func (s *Session) trace() string {
	around := os.Getenv(traceparent.Variable)
	if !traceparent.Valid(around) { // the W3C standard says to ignore an invalid value
		around = ""
	}
	if !s.Connection.Trace {
		return around
	}
	if around == "" {
		around = traceparent.New()
	}
	around = traceparent.Recorded(around)
	s.Err.Printf("trace %s", traceparent.ID(around))
	return around
}

// hosts returns the managers that --host names.
func (c Connection) hosts() []string {
	if c.Host.managers == "" {
		return nil
	}
	return strings.Split(c.Host.managers, ",")
}

// inContext returns the options for connecting to the cluster of the selected or current context.
// If there is no such context, it returns the given options. If the given options contain
// addresses, they replace the addresses of the context.
func (s *Session) inContext(without client.Options) (client.Options, error) {
	store, name, err := s.Connection.SelectedContext()
	if err != nil || contexts.IsLocal(name) {
		return without, err
	}
	c, err := store.Load(name)
	if err != nil {
		return without, fmt.Errorf("%w; `warrenctl context use local` returns to the manager on this machine", err)
	}
	user := c.Credentials.Identity()
	s.keeper, s.User = contexts.NewKeeper(store, name, c, s.Now), caller.Caller{Role: user.Role, Name: user.Name}
	o := client.Options{Addrs: c.Managers, Credentials: c.Credentials, Verified: s.keeper.Saw}
	if len(without.Addrs) > 0 {
		o.Addrs = without.Addrs
	}
	return o, nil
}

// SelectedContext returns the name of the selected or current context, and the store that contains it. A
// user without a home directory has no contexts.
func (c Connection) SelectedContext() (store *contexts.Store, name string, err error) {
	if contexts.IsLocal(c.Context) {
		return nil, contexts.Local, nil
	}
	if store, err = contexts.Open(); err != nil {
		if c.Context == "" {
			return nil, contexts.Local, nil
		}
		return nil, "", err
	}
	if name = c.Context; name == "" {
		name, err = store.Current()
	}
	return store, name, err
}

// RenewForNewCA gets a certificate from the cluster's new CA, if the session uses a stored context.
func (s *Session) RenewForNewCA() {
	if s.keeper != nil {
		s.keeper.RenewForNewCA()
	}
}

// Close ends the session. It waits for a short time if the certificate of the context is being
// renewed.
func (s *Session) Close() {
	s.endPlan()
	if s.keeper == nil {
		return
	}
	if s.changesManagers && s.Client != nil {
		s.keeper.Refresh()
	}
	if warning := s.keeper.Close(); warning != "" {
		s.Err.Printf("%s %s", s.Err.Paint(output.Warning, "warning:"), output.OneLine(warning))
	}
}

// managers implements contexts.Managers, which contains the calls that a contexts.Keeper makes.
type managers struct{ *client.Client }

func (m managers) Renew(ctx context.Context, req *warrenv1.RenewRequest) (*warrenv1.RenewResponse, error) {
	return m.Members.Renew(ctx, req)
}

func (m managers) GetCluster(ctx context.Context, req *warrenv1.GetClusterRequest) (*warrenv1.GetClusterResponse, error) {
	return m.Cluster.GetCluster(ctx, req)
}

// Daemons contains the flags that locate the agent on this machine.
type Daemons struct {
	AgentSocket string `env:"WARREN_AGENT_SOCKET" default:"/run/warren/agent.sock" help:"Unix socket of the agent on this machine." placeholder:"PATH"`
}

// AgentClient returns a client of the agent on this machine.
func (d Daemons) AgentClient() warrenv1connect.AgentServiceClient { return client.Agent(d.AgentSocket) }
