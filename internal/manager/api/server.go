package api

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"buf.build/go/protovalidate"
	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect/v2"
	"connectrpc.com/validate"

	"github.com/cuemby/warren/internal/daemon"
	"github.com/cuemby/warren/internal/manager/api/audit"
	"github.com/cuemby/warren/internal/manager/api/dashboard"
	"github.com/cuemby/warren/internal/manager/api/dockerapi"
	"github.com/cuemby/warren/internal/manager/api/registryapi"
	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/backup/stacks"
	"github.com/cuemby/warren/internal/manager/dispatch/imagecopies"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/dispatch/routehealth"
	"github.com/cuemby/warren/internal/manager/history"
	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/queries/overview"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/addressops"
	"github.com/cuemby/warren/internal/manager/requests/alertops"
	"github.com/cuemby/warren/internal/manager/requests/backupops"
	"github.com/cuemby/warren/internal/manager/requests/clusterops"
	"github.com/cuemby/warren/internal/manager/requests/copyops"
	"github.com/cuemby/warren/internal/manager/requests/gitops"
	"github.com/cuemby/warren/internal/manager/requests/imageops"
	"github.com/cuemby/warren/internal/manager/requests/networkops"
	"github.com/cuemby/warren/internal/manager/requests/nodeops"
	"github.com/cuemby/warren/internal/manager/requests/restoreops"
	"github.com/cuemby/warren/internal/manager/requests/routeops"
	"github.com/cuemby/warren/internal/manager/requests/scheduleops"
	"github.com/cuemby/warren/internal/manager/requests/secretops"
	"github.com/cuemby/warren/internal/manager/requests/serviceops"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/requests/systemops"
	"github.com/cuemby/warren/internal/manager/requests/taskops"
	"github.com/cuemby/warren/internal/manager/requests/userops"
	"github.com/cuemby/warren/internal/manager/requests/volumeops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/transport/forward"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/manager/workers/newerimages"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// maxRequestBytes limits the size of a request message. A service's spec can exceed this limit
	// only if all its fields have their maximum size. The specs that people and programs write have
	// about a thousandth of this size.
	maxRequestBytes = 4 << 20
	// minCompressedBytes is the size below which a response is not compressed: compressing would
	// cost more than sending.
	minCompressedBytes = 8 << 10
)

// Options configures the handlers. All fields are required unless their comments say otherwise.
type Options struct {
	Store      *state.Store
	Proposer   state.Proposer
	Membership requests.Membership
	Local      Local
	Authority  *authority.Authority
	Events     *events.Log
	Sessions   warrenv1connect.SessionServiceHandler
	Logs       warrenv1connect.LogServiceHandler
	// Exchange connects a call that needs data from an agent with the stream that the agent opens
	// for this call.
	Exchange *relay.Exchange
	// Backups reads the backups of schedules.
	Backups volumeops.Backups
	// BackupSets reads and writes the backups of stacks.
	BackupSets *sets.Store
	// StackBackups makes the backups of stacks.
	StackBackups *stacks.Runner
	// Mirrors, which may be nil, contains the nodes' reports about mirrored volumes.
	Mirrors *mirroring.Reports
	// Closing is a context that ends when the manager begins to stop. Streams then end, and unary
	// calls may finish.
	Closing context.Context
	Logger  *slog.Logger

	// Credentials verify callers' certificates. If Credentials is nil, the API does not identify
	// callers: the request's context must contain the caller (caller.With).
	Credentials *pki.Holder
	// Lock refuses calls while the manager is locked. It is nil for a manager that is never locked.
	Lock *Lock
	// Forwarder forwards calls to the leader. It is nil for a manager that answers all calls
	// itself.
	Forwarder *forward.Forwarder
	// The function Renewed, which may be nil, is called when a node's agent receives a new
	// certificate during its session.
	Renewed func(node string, expires time.Time)
	// The function KeptOutput, which may be nil, iterates over the nodes and services with output of
	// tasks that do not exist any more.
	KeptOutput func() iter.Seq2[string, *warrenv1.KeptService]
	// NewerImages, which may be nil, is the checker that the leader also uses for automatic
	// updates.
	NewerImages *newerimages.Checker
	// The function HeldImages, which may be nil, iterates over the images that nodes have, with the ids of
	// these nodes.
	HeldImages func() iter.Seq2[string, *warrenv1.HeldImage]
	// The function ImageCopies, which may be nil, is Dispatcher.ImageCopies.
	ImageCopies func(digest string) (imagecopies.Count, <-chan struct{})
	// The function ImageCauses, which may be nil, explains what is wrong with the copies of a service's
	// image.
	ImageCauses func(s state.Snapshot, service *warrenv1.Service, now time.Time) []*warrenv1.Cause
	// Git, which may be nil, is the handler that the leader also uses to follow repositories.
	Git *gitops.Handler
	// History may be nil.
	History *history.History
	// Routes, which may be nil, knows the tasks that overload nodes.
	Routes *routehealth.Worker
	// Observer, which may be nil, is notified of every call.
	Observer Observer
	// Tracer, which may be nil, is notified of every unary call.
	Tracer Tracer
	// AuditFile, which may be nil, receives the audit log in JSON, in addition to Logger.
	AuditFile io.Writer
	// Docker makes the handler also answer the requests of Docker's API.
	Docker bool
}

// New returns the handler for all requests to a manager, from all listeners.
func New(o Options) (http.Handler, error) {
	validator, err := newValidator()
	if err != nil {
		return nil, err
	}
	if o.Git == nil {
		o.Git = NewGit(o)
	}
	rules := access.NewRules()
	permission := permission{rules, o.Store}
	auditLog := audit.New(rules, o.Logger, o.AuditFile)
	if o.History != nil {
		auditLog.Recorded = o.History.Called
	}

	// Every request passes these steps, from top to bottom.
	entrance := []step{
		refuseOtherSites,         // A browser with a user's certificate must not act for another site.
		identify(o.Credentials),  // Who calls? The account on the unix socket, or the owner of the certificate.
		serveRegistry(o),         // A request of the protocol of registries becomes calls that pass the next steps.
		limitAnonymous,           // Callers without a certificate can only make a few small, short calls.
		serveProfiles,            // Administrators of this machine can read Go's profiles.
		serveDocker(o, auditLog), // A request of Docker's API becomes calls that pass the next steps.
		o.Lock.Handler,           // A locked manager accepts only a few calls, such as UnlockManager.
	}
	answers := []step{
		o.Forwarder.Handler, // The leader answers, unless the call is about this manager.
		limitRefused(rules), // A call that the role may not make is read only as far as the audit log needs.
		auditLog.Handler,    // Requests in an unknown format are audited here, all other requests below.
	}
	// A call of the API then passes these steps, from top to bottom, before its handler.
	validation := validate.NewServerInterceptor(validate.WithValidator(validator))
	server := connect.NewServer(
		traced(o.Tracer),
		observed(o.Observer),
		auditLog.Interceptor,                        // One line for each call that changes something, with its outcome.
		outcome(o.Logger),                           // Errors and panics are converted for the caller.
		stopStreams(o.Closing),                      // Streams end when the manager stops.
		guard(permission.check),                     // May this role make this call?
		guard(readiness{rules, o.Membership}.check), // Can this manager answer? Its state is up to date after this.
		guard(permission.recognize),                 // Is the caller still a member or a user?
		permission.memberStreams,                    // The same check, for each message of a stream.
		ownNode,                                     // An agent can open a session only for its own node.
		countEntries,                                // No later step reads a list that is too long.
		permission.ownStacks,                        // Some users may only use their own stacks.
		remediesForRole,                             // Remedies say whom to ask for commands that the caller may not run.
		validation,
	)
	// A dry run passes the steps above as a call of its own. The planned request then passes these.
	plans := connect.NewServer(guard(permission.check), countEntries, permission.ownStacks, validation)
	register(o, plans, &explainService{})
	register(o, server, &explainService{
		store: o.Store, log: o.Events, routes: routesHandler(o), membership: o.Membership, plans: plans,
		kept: o.KeptOutput, images: o.ImageCauses, load: o.Routes,
	})

	calls := serve(server)
	answer := through(answers, calls)
	// The calls for a commit are never forwarded: a new leader fetches the commit again.
	o.Git.API = through([]step{serveRegistry(o), onlyDeployerCalls(rules), auditLog.Handler}, calls)
	// The dashboard has an entrance of its own, because people can sign in there. Its calls then
	// pass the same steps as all others.
	page := dashboard.New(dashboard.Options{Store: o.Store, Authority: o.Authority, API: answer, Record: auditLog.SignIn, Logger: o.Logger})
	browsers := through([]step{identify(o.Credentials), o.Lock.Handler, page.Identify, limitAnonymous}, page)
	programs := through(entrance, answer)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if dashboard.Serves(r) {
			browsers.ServeHTTP(w, r)
		} else {
			programs.ServeHTTP(w, r)
		}
	}), nil
}

// step is one step that requests pass. It returns a handler that passes requests to the handler
// `next`.
type step func(next http.Handler) http.Handler

// through returns a handler whose requests pass the steps, in their order, before the handler
// `last`.
func through(steps []step, last http.Handler) http.Handler {
	for _, step := range slices.Backward(steps) {
		last = step(last)
	}
	return last
}

// identify returns the step that stores the caller in each request's context.
func identify(credentials *pki.Holder) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		if credentials == nil {
			return next
		}
		return caller.Identify(credentials, next)
	}
}

// serveProfiles also serves Go's performance profiles, but only on the unix socket, the only
// listener without TLS.
func serveProfiles(next http.Handler) http.Handler {
	local := daemon.WithProfiles(next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil {
			local.ServeHTTP(w, r)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func serveDocker(o Options, auditLog *audit.Log) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		if !o.Docker {
			return refuseTasks(next)
		}
		return dockerapi.With(dockerapi.Options{
			API: next, Version: version.Version, Logger: o.Logger, Roots: func() [][]byte { return o.Store.Snapshot().Authority().GetRoots() },
			Task: func(agent caller.Caller, task string) (caller.Caller, warrenv1.DockerSocket, error) {
				return requests.TaskCaller(o.Store.Snapshot(), agent, task)
			},
			Writable: func() error { return dockerWritable(o.Store.Snapshot()) },
			Refused:  auditLog.DockerRefusal,
		})
	}
}

// dockerWritable refuses changes through Docker's API as long as a manager of commit 80cac161 may lead. It
// ignores DeleteStackRequest.only_empty, and would delete the schedules of a stack together with its last
// service. It also ignores DeployStackRequest.part.
func dockerWritable(s state.Snapshot) error {
	return admission.CheckFormatFor(s, &warrenv1.DeleteStackRequest{OnlyEmpty: true})
}

// refuseTasks refuses the requests that agents pass on for their tasks. Otherwise the tasks would have the
// rights of the agent.
func refuseTasks(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(caller.TaskHeader) != "" {
			http.Error(w, "this manager does not offer Docker's API", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func serveRegistry(o Options) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		return registryapi.With(registryapi.Options{API: next, Credentials: o.Credentials, Logger: o.Logger})
	}
}

func routesHandler(o Options) *routeops.Handler {
	return &routeops.Handler{Store: o.Store, Write: requests.Writer{Store: o.Store, Proposer: o.Proposer}, Authority: o.Authority, Exchange: o.Exchange}
}

// NewCopies returns the handler for copies of stacks, with the handlers that it needs. The leader uses it
// for rehearsals, too.
func NewCopies(o Options) *copyops.Handler {
	write := requests.Writer{Store: o.Store, Proposer: o.Proposer}
	images := &imageops.Handler{
		Store: o.Store, Write: write, Authority: o.Authority, Exchange: o.Exchange, Held: o.HeldImages, Copies: o.ImageCopies,
		Checker: cmp.Or(o.NewerImages, newerimages.NewChecker(imageops.ClusterLogins(o.Store, o.Authority), o.Store.TrustedCAs)),
	}
	deploys := &stackops.Handler{Store: o.Store, Write: write, Authority: o.Authority, Exchange: o.Exchange, Blobs: images}
	return &copyops.Handler{
		Store: o.Store, Sets: o.BackupSets, Runner: o.StackBackups,
		Restores: &restoreops.Handler{
			Finisher: restoreops.Finisher{Write: write, Exchange: o.Exchange}, Stacks: deploys, Images: images, Runner: o.StackBackups,
		},
	}
}

// register adds all services to the server.
func register(o Options, server *connect.Server, explain *explainService) {
	write := requests.Writer{Store: o.Store, Proposer: o.Proposer}
	users := &userops.Handler{Store: o.Store, Write: write, Authority: o.Authority, Membership: o.Membership}
	copies := NewCopies(o)
	images, deploys := copies.Restores.Images, copies.Restores.Stacks
	warrenv1connect.RegisterClusterServiceHandler(server, &clusterops.Handler{
		Store: o.Store, Write: write, Membership: o.Membership, Authority: o.Authority, Held: o.HeldImages,
	})
	warrenv1connect.RegisterTrustServiceHandler(server, &trustService{store: o.Store, authority: o.Authority, membership: o.Membership})
	warrenv1connect.RegisterManagerServiceHandler(server, &managerService{local: o.Local})
	warrenv1connect.RegisterMembershipServiceHandler(server, &membershipService{authority: o.Authority, membership: o.Membership, users: users, renewed: o.Renewed})
	warrenv1connect.RegisterUserServiceHandler(server, users)
	warrenv1connect.RegisterNodeServiceHandler(server, &nodeops.Handler{Store: o.Store, Write: write, Exchange: o.Exchange, Held: o.HeldImages})
	warrenv1connect.RegisterNetworkServiceHandler(server, &networkops.Handler{Store: o.Store, Write: write, Exchange: o.Exchange})
	warrenv1connect.RegisterAddressServiceHandler(server, &addressops.Handler{Store: o.Store, Write: write, Exchange: o.Exchange})
	warrenv1connect.RegisterSecretServiceHandler(server, &secretops.Handler{Store: o.Store, Write: write, Authority: o.Authority})
	warrenv1connect.RegisterVolumeServiceHandler(server, &volumeops.Handler{
		Store: o.Store, Write: write, Exchange: o.Exchange, Backups: o.Backups, Mirrors: cmp.Or(o.Mirrors, &mirroring.Reports{}),
	})
	warrenv1connect.RegisterServiceServiceHandler(server, &serviceops.Handler{Store: o.Store, Write: write, Authority: o.Authority})
	warrenv1connect.RegisterStackServiceHandler(server, deploys)
	warrenv1connect.RegisterGitServiceHandler(server, o.Git)
	warrenv1connect.RegisterBackupServiceHandler(server, &backupops.Handler{
		Store: o.Store, Write: write, Authority: o.Authority, Exchange: o.Exchange, Sets: o.BackupSets, Runner: o.StackBackups,
		Restores: copies.Restores, Copies: copies,
	})
	warrenv1connect.RegisterRouteServiceHandler(server, routesHandler(o))
	warrenv1connect.RegisterTaskServiceHandler(server, &taskops.Handler{Store: o.Store})
	warrenv1connect.RegisterExecServiceHandler(server, &taskops.ExecHandler{Store: o.Store, Exchange: o.Exchange})
	warrenv1connect.RegisterScheduleServiceHandler(server, &scheduleops.Handler{Store: o.Store, Write: write, Authority: o.Authority})
	warrenv1connect.RegisterExplainServiceHandler(server, explain)
	warrenv1connect.RegisterSystemServiceHandler(server, &systemops.Handler{Store: o.Store, Exchange: o.Exchange})
	warrenv1connect.RegisterImageServiceHandler(server, images)
	warrenv1connect.RegisterOverviewServiceHandler(server, &overview.Handler{Store: o.Store, Membership: o.Membership})
	warrenv1connect.RegisterAlertServiceHandler(server, &alertops.Handler{Store: o.Store, Write: write, Authority: o.Authority})
	warrenv1connect.RegisterEventServiceHandler(server, &eventService{store: o.Store, log: o.Events, history: o.History})
	var past warrenv1connect.HistoryServiceHandler = warrenv1connect.UnimplementedHistoryServiceHandler{}
	if o.History != nil {
		past = o.History
	}
	warrenv1connect.RegisterHistoryServiceHandler(server, past)
	warrenv1connect.RegisterSessionServiceHandler(server, o.Sessions)
	warrenv1connect.RegisterLogServiceHandler(server, o.Logs)
}

// serve returns the handler of a server's services, with health checks and reflection.
func serve(server *connect.Server) http.Handler {
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server, codecs(), connecthttp.WithReadMaxBytes(maxRequestBytes), connecthttp.WithCompressMinBytes(minCompressedBytes))

	var names []string
	for service := range access.Services() {
		// Agents serve these two services, not managers.
		if name := service.FullName(); name != warrenv1connect.AgentServiceName && name != warrenv1connect.IngressServiceName {
			names = append(names, string(service.FullName()))
		}
	}
	mux.Handle(grpchealth.NewHandler(grpchealth.NewStaticChecker(names...)))
	reflection := connect.NewServer() // without the steps above
	grpcreflect.Register(reflection, grpcreflect.WithNamer(grpcreflect.NamerFunc(func() []string { return names })))
	connecthttp.Mount(mux, reflection, connecthttp.WithReadMaxBytes(maxAnonymousBytes)) // everybody may call it
	return mux
}

// newValidator returns a validator with the compiled rules of every request, so that the first call
// is as fast as later calls. The rules are compiled only once, because tests run many managers in
// one process.
var newValidator = sync.OnceValues(func() (protovalidate.Validator, error) {
	var requests []protovalidate.ValidatorOption
	for method := range access.Methods() {
		requests = append(requests, protovalidate.WithMessageDescriptors(method.Input()))
	}
	v, err := protovalidate.New(requests...)
	if err != nil {
		return nil, fmt.Errorf("compile the validation rules of the API: %w", err)
	}
	return briefValidator{v}, nil
})
