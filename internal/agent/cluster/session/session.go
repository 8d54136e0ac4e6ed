package session

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/cuemby/warren/internal/agent/images/uploads"
	"github.com/cuemby/warren/internal/agent/tasks/exec"
	"github.com/cuemby/warren/internal/agent/volumes/transfer"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Managers has the managers' addresses.
type Managers interface {
	// Addrs returns the addresses, HOST:PORT.
	Addrs() []string
	// ApplyDirectory stores the directory that a manager has sent. The parameter `via` is the
	// address at which this manager was reached. ApplyDirectory does not block.
	ApplyDirectory(d *warrenv1.Directory, via string)
}

// Secrets receives the values of secrets and configs.
type Secrets interface {
	// Receive stores the values of secrets and configs. Managers send these values before the
	// assignments that use them.
	Receive(m *warrenv1.SecretValues)
	// Configure sets where the values are kept. It does not block.
	Configure(where warrenv1.SecretsOnNodes)
}

// Tasks receives assignments.
type Tasks interface {
	// Apply applies assignments. It does not block.
	Apply(*warrenv1.Assignments)
	// TryTask returns an error if the node could not start a task that is about to move to it.
	TryTask(ctx context.Context, a *warrenv1.Assignment, progress func(string)) error
}

// Reports contains the status reports of tasks that must be sent to a manager.
type Reports interface {
	// Ready returns a channel that is readable when there are reports.
	Ready() <-chan struct{}
	// Rewind marks the reports of all tasks as not sent, so that a new session sends all of them.
	Rewind()
	// Take returns reports that were not sent yet, at most limit, and marks them as sent.
	Take(limit int) []*warrenv1.TaskReport
}

// Facts describes the machine.
type Facts interface {
	// Collect returns the current facts.
	Collect(ctx context.Context) *warrenv1.NodeFacts
	// Changed returns a channel that is readable when the facts may have changed.
	Changed() <-chan struct{}
}

// Logs is the stored output of tasks.
type Logs interface {
	Read(ctx context.Context, task string, selection *warrenv1.LogSelection, emit func(lines []*warrenv1.LogLine, caughtUp bool) error) error
	// ReadKept is like Read, for the output of a service's tasks that do not exist any more.
	ReadKept(ctx context.Context, service string, selection *warrenv1.LogSelection, emit func(lines []*warrenv1.LogLine, caughtUp bool) error) error
	// KeptServices returns the services with such output. KeptChanged returns a channel that is
	// readable when the list has changed.
	KeptServices() []*warrenv1.KeptService
	KeptChanged() <-chan struct{}
	// ServicesRemoved records that services do not exist any more.
	ServicesRemoved(ids []string) error
}

// Images are the images that the node has. The methods return at once.
type Images interface {
	// Held returns the images, and those that the node should have but cannot get. The caller must not
	// change them. The result `known` is false if the node has not listed its images yet.
	Held() (images []*warrenv1.HeldImage, missing []*warrenv1.MissingImage, known bool)
	// HeldChanged returns a channel that is readable when the result of Held has changed.
	HeldChanged() <-chan struct{}
	// Keep receives the images that the node must keep.
	Keep(*warrenv1.KeepImages)
}

// Network is this node's part of the overlay. Its methods return at once, except Peers and Ping.
type Network interface {
	Configure(*warrenv1.NetworkConfig)
	// ApplyPeers receives the other nodes. `older` is true if the manager has the version of commit
	// 80cac161, and does not know which nodes keep the addresses of clients.
	ApplyPeers(p *warrenv1.Peers, older bool)
	// PeersDigest returns the digest of the known peers, or nil if a manager must send all of them.
	PeersDigest() []byte
	// PeerCount returns the number of known peers, also before the first session.
	PeerCount() int
	ApplyEndpoints(*warrenv1.Endpoints)
	// ServiceDigests returns the value of Hello.service_digests.
	ServiceDigests() map[string]uint64
	// SetConnected reports to the overlay whether a session is open.
	SetConnected(connected bool)
	// Status returns nil until the status is known. Changed returns a channel that is readable when
	// the status has changed.
	Status() *warrenv1.OverlayStatus
	Changed() <-chan struct{}
	// AppliedVersion returns the version of the endpoints that the node uses. Applied returns a
	// channel that is readable when this version has changed.
	AppliedVersion() uint64
	Applied() <-chan struct{}
	// WatchedNodes returns the nodes that this node watches. WatchedChanged returns a channel that is
	// readable when the list has changed.
	WatchedNodes() []*warrenv1.WatchedNode
	WatchedChanged() <-chan struct{}
	// UnansweredNodes returns the watched nodes that have not answered for many seconds. WatchedChanged
	// reports changes of this list, too.
	UnansweredNodes() []*warrenv1.UnansweredNode
	// Peers returns the state of the connections to the other nodes. Ping pings the nodes with
	// these addresses.
	Peers(ctx context.Context) ([]*warrenv1.OverlayPeer, error)
	Ping(ctx context.Context, addresses []string, count uint32) ([]*warrenv1.Ping, error)
}

// Resources measures what the node uses, and frees disk space on request.
type Resources interface {
	// Watch emits the usage of the node and of its tasks every interval.
	Watch(ctx context.Context, what *warrenv1.UsagePurpose, emit func(*warrenv1.NodeUsage) error) error
	// Disk returns the usage of the node's disk.
	Disk(ctx context.Context) (*warrenv1.NodeDisk, error)
	// Prune removes the images that no task needs, and returns them. With dryRun, it only returns
	// them. If Prune fails after it has removed some images, it returns these images and the error.
	Prune(ctx context.Context, dryRun bool) (*warrenv1.PrunedImages, error)
}

// Upgrades upgrades the packages of the machine.
type Upgrades interface {
	// Upgrade does a step of an upgrade, or waits for the last one. It emits what the machine does,
	// and the result.
	Upgrade(ctx context.Context, r *warrenv1.UpgradeNodeRequest, emit func(*warrenv1.UpgradeNodeResponse) error) error
}

// Volumes are the named volumes whose data the node has.
type Volumes interface {
	ListNamed() []*warrenv1.Volume
	// Changed returns a channel that is readable when a volume was created or deleted. The caller
	// then lists the volumes again.
	Changed() <-chan struct{}
	// Delete deletes volumes as soon as no task uses them. It does not block. After each volume,
	// the channel of Changed becomes readable, even if the node did not have the volume.
	Delete(ids []string)
	// Sizes returns the sizes of volumes. It omits volumes that the node does not have.
	Sizes(ctx context.Context, ids []string) []*warrenv1.VolumeSize
	// ListWritten returns the ids of the volumes that stand for folders, and to which a program is known
	// to have written. FindWrites examines volumes, and returns those of them that are written.
	ListWritten() []string
	FindWrites(ctx context.Context, ids []string) ([]string, error)
	// FindPaths examines paths of the node.
	FindPaths(ctx context.Context, paths []string) (*warrenv1.MissingPaths, error)
}

// VolumeFiles sends the files of the node's volumes, and receives files for them.
type VolumeFiles interface {
	Read(ctx context.Context, p *warrenv1.ReadVolumePurpose, s transfer.Stream) error
	Write(ctx context.Context, p *warrenv1.WriteVolumePurpose, s transfer.Stream) error
}

// Exec gives users access to the node's tasks.
type Exec interface {
	Exec(ctx context.Context, p *warrenv1.ExecPurpose, s exec.Stream) error
	Attach(ctx context.Context, p *warrenv1.AttachPurpose, s exec.Stream) error
	ReadFiles(ctx context.Context, p *warrenv1.ReadFilesPurpose, s exec.Stream) error
	WriteFiles(ctx context.Context, p *warrenv1.WriteFilesPurpose, s exec.Stream) error
	Forward(ctx context.Context, p *warrenv1.ForwardPurpose, s exec.Stream) error
}

// Pushes stores the images that users push, and sends their blobs.
type Pushes interface {
	Check(ctx context.Context, p *warrenv1.CheckBlobsPurpose, s uploads.Stream) error
	Read(ctx context.Context, p *warrenv1.ReadBlobPurpose, s uploads.Stream) error
	Write(ctx context.Context, p *warrenv1.WriteBlobPurpose, s uploads.Stream) error
	Store(ctx context.Context, p *warrenv1.StoreManifestPurpose, s uploads.Stream) error
}

// Restores does the node's part in the restore of a stack. restores.Server implements it.
type Restores interface {
	Stage(ctx context.Context, p *warrenv1.StageRestorePurpose, s transfer.Stream) error
	Command(ctx context.Context, p *warrenv1.RestoreCommandPurpose, s transfer.Stream) error
	Finish(ctx context.Context, p *warrenv1.FinishRestorePurpose, s transfer.Stream) error
}

// Options configures Run.
type Options struct {
	Managers Managers
	// SearchManagers, if set, is called in the background when no manager has accepted a session.
	// It may change the addresses that Managers returns.
	SearchManagers func(context.Context)
	// Instance is a random id of this process. With this id, the managers can distinguish a machine
	// from a copy of this machine.
	Instance string
	// NodeID and ClusterID are this node's and its cluster's ids.
	NodeID, ClusterID string
	// TLS returns the configuration of connections to managers, with the current certificate.
	TLS func() *tls.Config
	// Reopen is a channel that is readable when a new session must replace the current one, so that
	// the manager sees the new certificate.
	Reopen    <-chan struct{}
	Tasks     Tasks
	Secrets   Secrets
	Reports   Reports
	Facts     Facts
	Logs      Logs
	Network   Network
	Resources Resources
	Volumes   Volumes
	// Images may be nil.
	Images Images
	// Logins, if set, requests the cluster's logins through the current session.
	Logins *Logins
	// ImageSources, if set, asks for the sources of images through the current session.
	ImageSources *ImageSources
	// SharedFiles, if set, stores files through the current session.
	SharedFiles *SharedFiles
	VolumeFiles VolumeFiles
	Exec        Exec
	Pushes      Pushes
	Upgrades    Upgrades
	// Ingress may be nil.
	Ingress Ingress
	// Addresses may be nil.
	Addresses Addresses
	// BackUp makes the node's parts of a stack's backup. It may be nil if the facts lack this feature.
	BackUp func(context.Context, *warrenv1.BackUpPurpose, transfer.Stream) error
	// Restores must be set if the field BackUp is set.
	Restores Restores
	// Mirrors may be nil.
	Mirrors Mirrors
	// Requests may be nil.
	Requests Requests
	// Figures, which may be nil, is usage.Reporter.Fill.
	Figures func(h *warrenv1.Heartbeat, sent uint64) uint64
	// AllowFormat, if set, is called with the newest format in which the agent may write its data.
	// 0 means the first format.
	AllowFormat func(format uint32)
	// ShuttingDown, if set, reports whether the whole machine stops.
	ShuttingDown func() bool
	// OnChange, if set, is called with the manager of the current session, or with the reason why
	// there is no session.
	OnChange func(manager string, problem error)
	Logger   *slog.Logger
}

// Causes with which the caller of Run can cancel its context.
var (
	// ErrLeave means that the node leaves its cluster.
	ErrLeave = errors.New("the node leaves its cluster")
	// ErrVanish makes Run break the session without a goodbye, like a machine that loses its power.
	// It is for simulated nodes.
	ErrVanish = errors.New("the node disappears without a goodbye")
)

// client connects the agent to the managers, with one session after the other.
type client struct {
	Options
	lastReason string // the last logged reason why there is no session

	lastInterval atomic.Int64          // between heartbeats in the latest session, in nanoseconds
	spare        atomic.Pointer[spare] // nil if there is none
	// machineLost is when a watched node was last found silent, or nil.
	machineLost atomic.Pointer[time.Time]
	// See keepStandby. Only the goroutine of Run uses these fields.
	standby     *spare
	standbyUsed time.Time

	streams sync.WaitGroup
	mu      sync.Mutex
	open    map[string]openStream // by id
}

// Run keeps a session open until ctx ends. Then it sends a goodbye. If the managers will never
// accept this machine again, Run returns the reason, a *RefusedError.
func Run(ctx context.Context, o Options) error {
	if o.Ingress == nil {
		o.Ingress = noIngress{}
	}
	if o.Mirrors == nil {
		o.Mirrors = noMirrors{}
	}
	c := &client{Options: o, open: map[string]openStream{}}
	defer c.setSpare(nil)
	defer c.streams.Wait()
	defer c.closeStandby()
	defer c.notify("", nil)
	search, stopSearch := c.searchManagers(ctx)
	defer stopSearch()

	wait, round := newBackoff(time.Now()), newRound("", "")
	repeats := 0 // see maxRepeats
	for ctx.Err() == nil {
		manager, ok := round.next(o.Managers.Addrs())
		if !ok {
			search()
			if !round.tried() {
				c.notify("", errNoManager)
				wait.failed(refusedWait)
			}
			if !sleep(ctx, wait.next(time.Now()), c.Reopen) {
				return nil
			}
			round = newRound(round.last, "")
			continue
		}
		asked := time.Now()
		s, err := c.connect(ctx, manager, known{o.Network.PeersDigest(), o.Network.ServiceDigests()})
		welcomed, lasted := false, false
		for s != nil {
			c.Logins.use(s.conn)
			c.SharedFiles.use(s.conn)
			c.ImageSources.use(s)
			c.notify(s.manager, nil)
			c.Logger.Info("connected to manager", "manager", s.manager, "cluster", c.ClusterID)
			round.last, c.lastReason = s.manager, ""
			began := s.began
			if s, err = s.run(ctx); s == nil && ctx.Err() == nil {
				welcomed, lasted = true, time.Since(began) > minSession
			}
		}
		c.Logins.use(nil)
		c.SharedFiles.use(nil)
		c.ImageSources.use(nil)
		if ctx.Err() != nil {
			return nil
		}
		if refused := c.refusal(err); refused != nil {
			return refused
		}
		c.reportFailure(manager, welcomed, err)
		if lasted && c.patience() <= welcomeTimeout { // the managers of a large cluster need no further calls
			repeats = maxRepeats
		}
		switch {
		case welcomed && c.spare.Load() != nil:
			// Only the leader has changed. The same manager forwards the next session to the new one.
			wait, round = newBackoff(time.Now()), newRound(manager, "")
			sleep(ctx, wait.next(time.Now()), c.Reopen)
		case lasted:
			// The manager may be down: try the other managers first, without a wait.
			wait, round = newBackoff(time.Now()), newRound(c.takeStandby(), manager)
		case repeats > 0 && time.Since(asked) < time.Second && answersUnavailable(err):
			repeats--
			round.repeat(manager)
			sleep(ctx, 2*firstWait, c.Reopen)
		default:
			wait.failed(minRetryDelay(err))
		}
	}
	return nil
}

// RefusedError means that the managers will never accept this machine as this node again: the node
// was removed from the cluster, or the machine is a copy of the node's machine. The text names the
// commands that make this machine a node of its own.
type RefusedError struct{ text string }

// Error implements error.
func (e *RefusedError) Error() string { return e.text }

// refusal returns the managers' reason if they will never accept this machine again, and nil for
// all other errors. The agent then stops the node's tasks. So refusal depends only on details that
// a manager of this cluster adds for this purpose, and never on an error's code or text. For
// example, a manager also answers "removed" if another manager that forwarded the call was removed.
func (c *client) refusal(err error) *RefusedError {
	refused := new(connect.Error)
	if !errors.As(err, &refused) {
		return nil
	}
	for _, detail := range refused.Details() {
		value, unreadable := connectproto.UnmarshalErrorDetail(detail)
		if unreadable != nil {
			continue
		}
		switch value := value.(type) {
		case *warrenv1.NodeCopy:
			return &RefusedError{refused.Message()}
		case *warrenv1.NodeRemoved:
			if value.GetClusterId() == c.ClusterID && value.GetNodeId() == c.NodeID {
				return &RefusedError{refused.Message()}
			}
		}
	}
	return nil
}

// errNoManager is reported while no address of a manager is known.
var errNoManager = errors.New("no address of a manager is known: give the agent --manager HOST:PORT")

// notify reports the manager of the current session to the overlay and to OnChange. If there is no
// session, it reports the reason.
func (c *client) notify(manager string, problem error) {
	c.Network.SetConnected(manager != "")
	if c.OnChange != nil {
		c.OnChange(manager, problem)
	}
}

// reportFailure reports and logs why there is no session. It logs a repeated reason at debug level.
func (c *client) reportFailure(manager string, welcomed bool, err error) {
	reason := manager + err.Error()
	level := slog.LevelWarn
	if reason == c.lastReason && !welcomed {
		level = slog.LevelDebug
	}
	c.lastReason = reason
	args := []any{"manager", manager, "error", err}
	if remedy := remedy(err); remedy != "" {
		args = append(args, "remedy", remedy)
		err = fmt.Errorf("%w: %s", err, remedy)
	}
	c.notify("", fmt.Errorf("session with manager %s: %w", manager, err))
	if welcomed {
		c.Logger.Log(context.Background(), level, "connection to the manager lost; tasks continue to run", args...)
		return
	}
	c.Logger.Log(context.Background(), level, "cannot connect to the manager", args...)
}

// remedy returns a text that says what users can do about an error. The text is empty if the
// manager's message already contains the remedy.
func remedy(err error) string {
	code := connect.CodeOf(err)
	switch {
	case wrongCluster(err):
		return "if this node is to move to the manager's cluster, run `warrenctl cluster leave` here and join that one; else correct --manager"
	case errors.Is(err, pki.ErrNotYetValid), errors.Is(err, pki.ErrExpired):
		return "check the clocks of this machine and the manager's (NTP)"
	case code == connect.CodeAborted:
		return "make sure that no other agent runs with a copy of this one's --data-dir"
	case code == connect.CodeUnimplemented:
		return "check that --manager is the address of a warren-manager of this release"
	}
	return ""
}

// wrongCluster reports whether this node and the manager belong to different clusters.
func wrongCluster(err error) bool {
	return errors.Is(err, errOtherCluster) || errors.Is(err, pki.ErrForeign) || connect.CodeOf(err) == connect.CodeFailedPrecondition
}

// minRetryDelay returns how long the agent must wait at least before the next attempt. It returns 0
// if another attempt may succeed at once.
func minRetryDelay(err error) time.Duration {
	if wrongCluster(err) {
		return refusedWait
	}
	switch connect.CodeOf(err) {
	case connect.CodeInvalidArgument, connect.CodePermissionDenied, connect.CodeUnimplemented, connect.CodeAborted:
		return refusedWait
	case connect.CodeUnauthenticated:
		return rejectedWait
	}
	return 0
}

// sleep waits for d, or until the agent has a new certificate. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration, renewed <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-renewed:
		return true
	case <-ctx.Done():
		return false
	}
}

// errOtherCluster is the error if the manager belongs to another cluster than this node.
var errOtherCluster = errors.New("this node belongs to another cluster")

func otherCluster(ours, theirs string) error {
	return fmt.Errorf("%w: the node is in cluster %s, the manager in cluster %s", errOtherCluster, ours, theirs)
}
