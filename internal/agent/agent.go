package agent

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cuemby/warren/internal/agent/backups"
	"github.com/cuemby/warren/internal/agent/backups/restores"
	"github.com/cuemby/warren/internal/agent/cluster/control"
	"github.com/cuemby/warren/internal/agent/cluster/membership"
	"github.com/cuemby/warren/internal/agent/cluster/session"
	"github.com/cuemby/warren/internal/agent/cluster/upgrade"
	"github.com/cuemby/warren/internal/agent/diskspace"
	"github.com/cuemby/warren/internal/agent/floating"
	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/agent/images/imageshare"
	"github.com/cuemby/warren/internal/agent/images/uploads"
	"github.com/cuemby/warren/internal/agent/ingresslink"
	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/logs/logforward"
	"github.com/cuemby/warren/internal/agent/mirrors"
	"github.com/cuemby/warren/internal/agent/overlay"
	"github.com/cuemby/warren/internal/agent/overlay/names"
	"github.com/cuemby/warren/internal/agent/runtime"
	"github.com/cuemby/warren/internal/agent/runtime/devices"
	"github.com/cuemby/warren/internal/agent/runtime/dockersocket"
	"github.com/cuemby/warren/internal/agent/store"
	"github.com/cuemby/warren/internal/agent/store/fdstore"
	"github.com/cuemby/warren/internal/agent/tasks/exec"
	"github.com/cuemby/warren/internal/agent/tasks/prober"
	"github.com/cuemby/warren/internal/agent/tasks/secrets"
	"github.com/cuemby/warren/internal/agent/tasks/stackfiles"
	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	"github.com/cuemby/warren/internal/agent/telemetry/facts"
	"github.com/cuemby/warren/internal/agent/telemetry/metrics"
	"github.com/cuemby/warren/internal/agent/telemetry/usage"
	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/agent/volumes/transfer"
	"github.com/cuemby/warren/internal/daemon"
	"github.com/cuemby/warren/internal/daemon/dataformat"
	scrape "github.com/cuemby/warren/internal/daemon/metrics"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// firstWord is how long the tasks of a rebooted machine wait for new assignments from a manager.
// After this time they start with the assignments that are stored on disk. The agent usually
// reaches a manager earlier. If it reaches none, the tasks lose little time, because the boot of
// the machine takes much longer than this wait.
const firstWord = 2 * time.Second

// agent has the parts of a running agent.
type agent struct {
	Config
	instance string // a random id of this process
	opened   closers
	// shuttingDown reports whether the agent stops because its machine shuts down.
	shuttingDown func() bool

	// Opened by openData.
	scrapes *scrape.Server
	metrics *metrics.Metrics
	tracer  supervisor.Tracer
	state   *store.Store
	member  *membership.Membership
	output  *logs.Store
	volumes *volumes.Store

	// Opened by openMachine.
	docker    *dockersocket.Sockets
	runtime   *runtime.Runtime
	forwarder *logforward.Forwarder
	devices   *devices.Devices
	secrets   *stackfiles.Store
	prober    *prober.Prober
	facts     *facts.Machine
	network   *overlay.Overlay
	ingress   *ingresslink.Hub
	addresses *floating.Keeper
	mirrors   *mirrors.Client
	web       net.Listener // the socket for warren-ingress, or nil
	socket    net.Listener
	logins    session.Logins
	sources   session.ImageSources
	share     *imageshare.Share
	shared    session.SharedFiles

	// Started by start.
	tasks    *supervisor.Supervisor
	inside   inside
	figures  *usage.Reporter
	backups  *backups.Server
	restores *restores.Server
	copies   *diskspace.Copies
	// electionsEnded is closed when the floating addresses are handed over, or left for the next agent.
	electionsEnded chan struct{}

	// fileSystems is the list in the last facts.
	fileSystems atomic.Pointer[[]*warrenv1.NodeFileSystem]
}

// Run runs an agent until ctx ends. The tasks' containers continue to run after that, unless
// the cause of ctx is ErrShutdown. Run calls `ready` when the agent has started, whether or not this
// machine is a member of a cluster. It returns an error if the agent cannot start, or if it cannot
// serve its unix socket any more.
func Run(ctx context.Context, c Config, ready func()) (err error) {
	a := &agent{Config: c, instance: rand.Text()}
	a.shuttingDown = func() bool { return errors.Is(context.Cause(ctx), ErrShutdown) }
	defer closing(&err, a.opened.close)
	if err := a.openData(ctx); err != nil {
		return err
	}
	if err := a.openMachine(ctx); err != nil {
		return err
	}
	if err := a.start(ctx); err != nil {
		return err
	}
	return a.serve(ctx, ready)
}

// openData opens the agent's own data, its metrics and its traces.
func (a *agent) openData(ctx context.Context) (err error) {
	// Make the paths absolute. Other processes use these paths to open the containers' mounts and
	// pipes, and have another working folder.
	for _, dir := range []*string{&a.DataDir, &a.RunDir} {
		if *dir, err = filepath.Abs(*dir); err != nil {
			return fmt.Errorf("find the absolute paths of the agent's folders: %w", err)
		}
	}
	if err := dataformat.Check(a.DataDir, "warren-agent", dataformat.Agent()); err != nil {
		return err
	}

	if a.scrapes, err = scrape.Listen(ctx, a.MetricsAddr, a.MetricsOptional, a.Logger); err != nil {
		return err
	}
	a.opened.add(a.scrapes.Close)
	a.metrics = metrics.New()
	tracer, stopTracing, err := a.traces(ctx)
	if err != nil {
		return err
	}
	a.tracer = tracer
	a.opened.add(stopTracing)

	if a.state, err = store.Open(a.DataDir, a.Logger); err != nil {
		return err
	}
	a.opened.add(a.state.Close)
	if err := a.state.KeepUnwritten(filepath.Join(a.RunDir, "unwritten")); err != nil {
		return err
	}
	if a.member, err = membership.Open(membership.Options{Dir: a.DataDir, Record: a.state, Seeds: a.Managers, Logger: a.Logger}); err != nil {
		return err
	}
	if a.output, err = logs.Open(a.outputDir()); err != nil {
		return fmt.Errorf("open the tasks' output: %w", err)
	}
	if a.volumes, err = volumes.Open(filepath.Join(a.DataDir, "volumes")); err != nil {
		return err
	}
	a.volumes.MountDir, a.volumes.Logger, a.volumes.Hidden = a.mountDir(), a.Logger, a.hiddenFolders()
	a.volumes.LogDamaged()
	return nil
}

func (a *agent) outputDir() string { return filepath.Join(a.DataDir, "logs") }

// openMachine opens what the agent uses on this machine: the container runtime, the network, and
// the agent's unix socket.
func (a *agent) openMachine(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the agent's own program: %w", err)
	}
	files := fdstore.Inherit()
	a.opened.add(files.Close)
	// Take the sockets that an earlier agent process stored in systemd. Do this before the runtime
	// is opened, because the runtime closes all stored files that were not taken and that no
	// container needs.
	sockets := names.Recall(files, a.Logger)
	a.opened.add(func() error { sockets.Close(); return nil })
	if err := a.startForwarder(ctx); err != nil {
		return err
	}
	a.docker, err = dockersocket.Open(dockersocket.Options{
		Dir: filepath.Join(a.RunDir, "docker"), Keeper: files, Managers: a.member.Addrs, TLS: a.member.Holder().ClientConfig, Logger: a.Logger,
	})
	if err != nil {
		return err
	}
	a.opened.add(a.docker.Stop)
	options := a.Config.runtime(a.output)
	a.openMirrors()
	options.Docker, options.Mirrors = a.docker, a.mirrors
	options.Forward = a.forwarder.Add
	a.devices = devices.New(a.Logger)
	options.InitBinary, options.Keeper, options.Volumes, options.Devices = self, files, a.volumes, a.devices
	a.logins.Logger, options.ClusterLogin = a.Logger, a.logins.Get
	a.share = imageshare.New(imageshare.Options{Managers: &a.sources, Credentials: a.member.Holder(), Logger: a.Logger})
	options.Share = a.share
	if a.runtime, err = runtime.Open(ctx, options); err != nil {
		return err
	}
	a.opened.add(a.runtime.Close)

	if a.prober, err = prober.New(prober.Options{Executor: a.runtime, Paused: a.runtime.Paused, Observe: a.metrics.Probed}); err != nil {
		return err
	}
	a.opened.add(a.prober.Close)
	if a.facts, err = facts.New(facts.Options{
		Hostname:      a.Hostname,
		Labels:        a.Labels,
		OCIRuntime:    a.ociRuntime(),
		ReserveCPUs:   a.ReserveCPUs,
		ReserveMemory: a.ReserveMemory,
		Folders:       []string{a.DataDir, a.outputDir(), a.volumes.Dir(), a.volumes.NamedDir(), a.RunDir},
		Engine:        a.runtime.Info,
		More:          a.moreFacts,
		Devices:       a.devices.Count,
		Ingress:       func() string { return a.ingress.Version() },
		Overdue:       func() []*warrenv1.CertificateState { return a.ingress.OverdueCertificates() },
		AuthFailures:  func() []*warrenv1.AuthFailure { return a.ingress.AuthFailures() },
		Logger:        a.Logger,
	}); err != nil {
		return err
	}

	values := secrets.New(secrets.Options{
		Dir: a.secretsDir(), NodeID: a.member.NodeID, Hostname: a.facts.Name(),
		SealedDir: filepath.Join(a.DataDir, "secrets"), Seal: secrets.SealWithSystemd(secrets.TPMDevice, a.Logger), Logger: a.Logger,
	})

	a.secrets = stackfiles.New(values, stackfiles.Options{
		DiskDir: filepath.Join(a.DataDir, "files"), MemoryDir: a.filesDir(), Blobs: a.runtime.Images, Logger: a.Logger,
	})

	if err := a.openIngress(ctx); err != nil {
		return err
	}

	network := a.overlay(a.state, a.member, a.facts.Name())
	network.Sockets, network.Ingress = sockets, a.ingress
	if a.network, err = overlay.Open(network); err != nil {
		return err
	}
	a.opened.add(a.network.Close)
	if err := a.openAddresses(); err != nil {
		return err
	}
	if a.socket, err = daemon.ListenUnix(ctx, a.Socket, "warren-agent"); err != nil {
		return err
	}
	a.opened.add(closeServed(a.socket))
	return nil
}

// startForwarder starts to send the output of tasks whose log driver wants that.
func (a *agent) startForwarder(ctx context.Context) error {
	kept, err := secrets.OpenFiles(secrets.FilesOptions{Dir: a.logSecretsDir(), Logger: a.Logger})
	if err != nil {
		return fmt.Errorf("open the secrets of log drivers: %w", err)
	}
	a.forwarder, err = logforward.Start(ctx, logforward.Options{
		Dir: filepath.Join(a.DataDir, "forward"), Output: a.output, Secrets: kept, Logger: a.Logger,
	})
	if err != nil {
		return err
	}
	a.opened.add(a.forwarder.Close)
	return nil
}

// openIngress opens the connection with warren-ingress.
func (a *agent) openIngress(ctx context.Context) error {
	kept, err := secrets.OpenFiles(secrets.FilesOptions{
		Dir: a.ingressDir(), SealedDir: filepath.Join(a.DataDir, "ingress"), Seal: secrets.SealWithSystemd(secrets.TPMDevice, a.Logger), Logger: a.Logger,
	})
	if err != nil {
		return fmt.Errorf("open the certificates of routes: %w", err)
	}
	a.ingress = ingresslink.New(ingresslink.Options{Kept: kept, Logs: a.output, Write: a.shared.Put, Changed: a.facts.Recheck, Logger: a.Logger})
	if a.IngressSocket == "" {
		return nil
	}
	a.web, err = daemon.ListenUnixFor(ctx, daemon.SocketOptions{
		Path: a.IngressSocket, Group: ingresslink.Group, Daemon: "warren-agent", Flag: "--ingress-socket",
	})
	if err != nil && a.IngressOptional {
		a.Logger.Warn("this node cannot receive web requests through warren-ingress", "error", err)
		a.web = nil
		return nil
	}
	if err != nil {
		return err
	}
	a.opened.add(closeServed(a.web))
	return nil
}

// closeServed returns a function that closes a listener, unless the server of the listener has
// closed it.
func closeServed(l net.Listener) func() error {
	return func() error {
		if err := l.Close(); !errors.Is(err, net.ErrClosed) {
			return err
		}
		return nil
	}
}

// start starts the parts that run in the background. They stop in reverse order: first the session,
// which passes assignments to the supervisor, then the supervisor, and then the network, which the
// supervisor uses.
func (a *agent) start(ctx context.Context) (err error) {
	a.mirrors.RestorePorts(ctx)
	a.opened.run(ctx, a.network.Run)
	a.opened.run(ctx, a.mirrors.Run)
	a.startAddresses(ctx)
	a.opened.run(ctx, a.secrets.Run)
	a.opened.run(ctx, func(ctx context.Context) { a.output.Run(ctx, a.Logger) })
	a.opened.run(ctx, func(ctx context.Context) { a.ingress.Run(ctx, a.network) })
	if a.web != nil {
		a.opened.run(ctx, func(ctx context.Context) {
			if err := a.ingress.Serve(ctx, a.web); err != nil {
				a.Logger.Error("warren-ingress receives no changes until the agent is restarted", "error", err)
			}
		})
	}

	supervising, stop := context.WithCancel(context.WithoutCancel(ctx))
	if a.tasks, err = supervisor.Start(supervising, supervisor.Options{
		Runtime:           a.runtime,
		Output:            a.output,
		Volumes:           a.volumes,
		Mirrors:           a.mirrors,
		Network:           a.network,
		Prober:            a.prober,
		Secrets:           a.secrets,
		Journal:           a.state,
		NodeID:            a.member.NodeID,
		Hostname:          a.facts.Name(),
		MaxParallelStarts: a.MaxParallelStarts,
		ManagerTimeout:    firstWord,
		Resynced:          a.facts.Recheck,
		LowOnSpace:        a.facts.LowOnSpace,
		Observer:          a.metrics,
		Tracer:            a.tracer,
		Logger:            a.Logger,
	}); err != nil {
		stop()
		return err
	}
	a.opened.add(func() error { stop(); a.tasks.Wait(); return nil })
	a.mirrors.Tasks = a.tasks
	a.startBackups(ctx)
	a.forwarder.Report(a.tasks.SetLogError)
	a.opened.run(ctx, func(ctx context.Context) { a.secrets.Collect(ctx, a.tasks.Tasks) })
	// Do this only after the supervisor has started, because its start records which volumes the
	// node's tasks use.
	if err := a.volumes.UnmountUnused(); err != nil {
		a.Logger.Warn("volumes that no task uses may stay mounted", "error", err)
	}

	a.opened.run(ctx, func(ctx context.Context) {
		if err := a.runtime.StopPrograms(ctx); err != nil && ctx.Err() == nil {
			a.Logger.Warn("programs that users ran in tasks before this start may still run", "error", err)
		}
	})
	a.opened.run(ctx, func(ctx context.Context) {
		if err := a.facts.Watch(ctx); err != nil {
			a.Logger.Warn("changes of the machine's addresses are not reported until the next session", "error", err)
		}
	})
	a.opened.run(ctx, a.facts.WatchDisks)
	a.opened.run(ctx, func(ctx context.Context) { a.facts.WatchRuntime(ctx, a.runtime.Ping) })
	a.opened.run(ctx, a.runtime.Images.WatchImages)
	a.opened.run(ctx, func(ctx context.Context) { a.share.Serve(ctx, a.runtime.Images, a.network) })
	a.opened.run(ctx, func(ctx context.Context) {
		if err := a.devices.Watch(ctx, a.facts.Recheck); err != nil {
			a.Logger.Warn("changes of the machine's devices are not reported until the next session", "error", err)
		}
	})
	a.copies = diskspace.NewCopies(a.runtime.Images, a.tasks.Tasks, a.Logger)
	a.inside = inside{
		Meter: usage.New(usage.Sources{
			Tasks: a.tasks.Tasks, Container: a.runtime.Usage, Disk: a.facts.DiskUsage,
			Requests: func() map[string]usage.Requests { return a.ingress.AnsweredRequests() },
		}),
		facts: a.facts,
		Keeper: diskspace.New(diskspace.Options{
			Engine: a.runtime.Images, Tasks: a.tasks.Tasks, Kept: a.copies.Keeps, Retention: a.ImageRetention, BackupCopiesDir: a.backupCopiesDir(),
			DataDir: a.DataDir, OutputDir: a.outputDir(), VolumeDir: a.volumes.Dir(), NamedVolumeDir: a.volumes.NamedDir(), Output: a.output, Logger: a.Logger,
		}),
	}
	a.opened.run(ctx, a.copies.Run)
	a.opened.run(ctx, a.copies.Prefetch)
	a.opened.run(ctx, a.inside.Run)
	a.opened.run(ctx, a.inside.Record)
	a.figures = &usage.Reporter{Meter: a.inside.Meter, Web: a.ingress}
	a.opened.run(ctx, a.figures.Run)
	return nil
}

// serve keeps a session with a manager open and serves the agent's unix socket until ctx ends.
func (a *agent) serve(ctx context.Context, ready func()) error {
	ctx, cancel := a.untilShutDown(ctx)
	defer cancel()
	here := &node{
		ctx: ctx, membership: a.member, tasks: a.tasks, volumes: a.storedVolumes,
		releaseMirrors: a.releaseMirrors, abandonMirrors: a.mirrors.Abandon,
		releaseAddresses: a.addresses.Leave, disconnect: a.network.Remove,
		forgetSecrets: func() error { a.forwarder.Forget(); return errors.Join(a.secrets.Forget(), a.ingress.Forget()) },
		forget:        func() error { return errors.Join(a.output.RemoveKept(), a.state.Reset()) },
		hold:          a.session, status: a.Status, logger: a.Logger,
	}
	var serving sync.WaitGroup
	var served error
	serving.Go(func() {
		defer cancel() // stop an agent that nobody can control, so that it is restarted
		served = control.Serve(ctx, a.socket, here, a.Logger)
	})
	a.metrics.Ask(metrics.Sources{
		Tasks: a.tasks.Tasks, Usage: a.runtime.Usage, Overlay: a.network.Figures, Connected: here.connected,
		CertificateExpires: a.certificateExpires, Forwarded: a.forwarder.Figures,
	})
	serving.Go(func() { a.scrapes.Serve(ctx, a.metrics.Gatherer()) })
	unattended := membership.Unattended{Token: a.JoinToken, TokenFile: a.JoinTokenFile, Managers: a.Managers}
	if unattended.Given() {
		serving.Go(func() { a.member.JoinUnattended(ctx, unattended, here.cannotJoin) })
	}

	if id := a.member.NodeID(); id != "" {
		a.Logger.Info("agent started", "node", id, "hostname", a.facts.Name(), "managers", a.member.Addrs())
	} else {
		a.Logger.Info("agent started, waiting to join a cluster", "hostname", a.facts.Name(), "socket", a.Socket)
	}
	ready()
	here.run(ctx)
	serving.Wait()
	if !a.shuttingDown() {
		a.Logger.Info("agent stopped; its tasks continue to run")
	}
	return served
}

// session keeps a session with a manager open until ctx ends. It calls onChange when the session
// starts or ends.
func (a *agent) session(ctx context.Context, mine *pki.Credentials, onChange func(manager string, problem error)) error {
	return session.Run(ctx, session.Options{
		SearchManagers: a.member.AskFormerManagers,

		ShuttingDown: a.shuttingDown,
		Managers:     a.member,
		Instance:     a.instance,
		NodeID:       mine.Identity().Name,
		ClusterID:    mine.Identity().Cluster,
		TLS:          a.member.Holder().ClientConfig,
		Reopen:       a.member.ReopenSession(),
		Tasks:        a.tasks,
		Secrets:      a.secrets,
		Reports:      a.tasks.Outbox(),
		Facts:        a.facts,
		Logs:         a.output,
		Network:      a.network,
		Resources:    a.inside,
		Volumes:      a.volumes,
		Images:       nodeImages{a.runtime.Images, a.copies},
		VolumeFiles:  transfer.Transfer{Store: a.volumes, Tasks: a.tasks},
		Exec:         &exec.Server{Runtime: a.runtime, Tasks: a.tasks.Tasks, Claim: a.tasks.Claim, Dial: a.prober.Dial},
		BackUp:       a.backUp,
		Restores:     a.restores,
		Pushes:       &uploads.Server{Images: a.runtime.Images},
		Upgrades:     upgrade.New(ctx, filepath.Join(a.RunDir, "upgrade"), upgrade.ManagerSocket),
		Logins:       &a.logins,
		SharedFiles:  &a.shared,
		ImageSources: &a.sources,
		Ingress:      a.ingress,
		Requests:     a.ingress,
		Figures:      a.figures.Fill,
		Addresses:    a.addresses,
		Mirrors:      a.mirrors,
		AllowFormat:  a.allowFormat,
		OnChange: func(manager string, problem error) {
			a.docker.Prefer(manager)
			onChange(manager, problem)
		},
		Logger: a.Logger,
	})
}

// allowFormat records the newest data format that the cluster allows and that this agent knows. An
// older agent then refuses to start with this data.
func (a *agent) allowFormat(format uint32) {
	if err := dataformat.Raise(a.DataDir, min(format, dataformat.Agent())); err != nil {
		a.Logger.Error("the node's data keeps its older format until the next session", "error", err)
	}
}

// certificateExpires returns the time at which the node's certificate expires, or the zero time if
// there is no certificate.
func (a *agent) certificateExpires() time.Time {
	if mine := a.member.Holder().Get(); mine != nil {
		return mine.NotAfter()
	}
	return time.Time{}
}

// Disconnect removes the parts of the overlay that agents have left on this machine: links, packet
// rules, and the network namespaces of tasks. It returns an error while an agent runs.
func Disconnect(ctx context.Context, c Config) (err error) {
	state, err := store.Open(c.DataDir, c.Logger)
	if err != nil {
		return err
	}
	defer closing(&err, state.Close)
	member, err := membership.Open(membership.Options{Dir: c.DataDir, Record: state, Logger: c.Logger})
	if err != nil {
		return err
	}
	network, err := overlay.Open(c.overlay(state, member, c.Hostname))
	if err != nil {
		return err
	}
	defer closing(&err, network.Close)
	if err := floating.Remove(state); err != nil {
		return err
	}
	if err := network.TakeDown(ctx); err != nil {
		return fmt.Errorf("take down the overlay network: %w", err)
	}
	return nil
}

// nodeImages implements session.Images.
type nodeImages struct {
	*images.Store
	*diskspace.Copies
}

// closing calls `shut`. If `shut` fails and *err is nil, closing stores the error in *err. Use
// closing in a defer statement, where err points to the result of the surrounding function.
func closing(err *error, shut func() error) {
	if closeErr := shut(); *err == nil {
		*err = closeErr
	}
}
