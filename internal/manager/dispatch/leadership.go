package dispatch

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/transport/throttle"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/times"
	"github.com/cuemby/warren/internal/trust/caller"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const sessionBroken = "the connection to its agent was lost"

// sendersAtOnce is how many sessions begin to send at a time: see package throttle.
const sendersAtOnce = 32

// leadership is one period in which this manager is the leader, with its sessions. A node has at
// most one session.
type leadership struct {
	ctx        context.Context // ends when the leadership ends
	store      *state.Store
	proposer   state.Proposer
	nodeWriter *nodeWriter
	// withdrawals contains the tasks that will stop when no node sends connections to them any
	// more.
	withdrawals   *withdrawals
	directory     func(state.Snapshot) *warrenv1.Directory
	openSecret    OpenSecret
	observer      Observer // nil for none
	alive         func(ctx context.Context, node string) bool
	requests      func(node string, counts *warrenv1.RequestCounts) // nil for none
	heartbeats    func(node string, h *warrenv1.Heartbeat)          // nil for none
	logger        *slog.Logger
	peers         encodedPeers
	services      serviceDigests
	mirrors       *mirroring.Reports
	senders       *throttle.Queue
	reportWriters sync.WaitGroup // the goroutines that write reports

	mu       sync.Mutex
	closed   bool
	sessions map[string]*session // by node
	audience audience
	needed   neededBy
	lastPeer *peerChange
	waking   bool // the senders will wake up soon: see markPeer
	// formerly contains the groups that have needed a service, by service. Only watchState uses it.
	formerly map[string][]string
	// expected contains the nodes that were ready when the leadership began and have not connected
	// yet. The channel is closed when the node connects or is marked as unknown.
	expected map[string]chan struct{}
	// nodeConnected receives a value when the first node connects.
	nodeConnected chan struct{}
	// began is the time at which the leadership began.
	began time.Time
	// asked contains the silent nodes that must send a heartbeat now. answered contains those that have
	// sent it, although they are still silent for the nodes that watch them: see watched.go.
	asked, answered map[string]struct{}
	// vouched contains for each node when the session of a watcher broke that it had answered until then.
	vouched map[string]time.Time
	// disconnected contains the nodes whose sessions ended during this leadership, and the time of
	// the end. Their agents may reconnect soon.
	disconnected map[string]time.Time
	volumes      volumeReports
	kept         keptOutput
	held         heldImages
	heldChanged  chan struct{}                       // nil, or closed at the next report about images
	missing      map[string][]*warrenv1.MissingImage // by node
	keeps        map[string][]*warrenv1.KeepImage    // by node; nil until the first plan
	upcoming     map[string][]string                 // by node: the images of tasks that wait
	copiesDue    chan struct{}                       // readable if the nodes may have to keep other images
	addressesDue chan struct{}                       // readable if the assignments of floating addresses may have changed
	faultsDue    chan struct{}                       // readable if the faults of overlays or clocks may have changed
	// unreachable is the list Endpoints.unreachable_nodes. Only watchState replaces it.
	unreachable atomic.Pointer[[]string]
	wrongClock  bool // a warning about this manager's clock was logged; only watchFaults uses it
}

func newLeadership(ctx context.Context, s state.Snapshot, d *Dispatcher) *leadership {
	l := &leadership{
		ctx: ctx, store: d.store, proposer: d.proposer, directory: d.directory, openSecret: d.openSecret, observer: d.observer, alive: d.alive, logger: d.logger,
		nodeWriter: newNodeWriter(d.store, d.proposer, d.logger), senders: throttle.New(sendersAtOnce), requests: d.requests, heartbeats: d.heartbeats,
		began: time.Now(), asked: map[string]struct{}{}, answered: map[string]struct{}{}, vouched: map[string]time.Time{},
		sessions: map[string]*session{}, audience: audience{}, needed: neededBy{}, peers: encodedPeers{nodes: map[string]encodedPeer{}}, formerly: map[string][]string{}, expected: map[string]chan struct{}{}, disconnected: map[string]time.Time{}, volumes: newVolumeReports(), kept: keptOutput{}, held: heldImages{},
		addressesDue: make(chan struct{}, 1), nodeConnected: make(chan struct{}, 1), mirrors: &d.mirrors,
		services: serviceDigests{byID: map[string]serviceDigest{}}, lastPeer: &peerChange{},
		missing: map[string][]*warrenv1.MissingImage{}, copiesDue: make(chan struct{}, 1), faultsDue: make(chan struct{}, 1),
	}
	l.updateUnreachable(s)
	l.withdrawals = &withdrawals{leadership: l, tasks: map[string]*withdrawal{}}
	l.indexServices(s)
	for n := range s.Nodes() {
		if n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY {
			l.expected[n.GetMeta().GetId()] = make(chan struct{})
		}
	}
	return l
}

// serve handles an agent's session from its hello to its end.
func (l *leadership) serve(ctx context.Context, w messageStream, hello *warrenv1.Hello, cluster *warrenv1.Cluster, who caller.Caller) error {
	s, entered, err := l.enter(ctx, hello, who)
	if err != nil {
		return err
	}
	// If the session has not ended for another reason, it ends now because its stream has failed.
	defer func() { l.endSession(s, nil, nodeUnknown(time.Now(), sessionBroken)) }()
	select {
	case <-entered.done:
		if errors.Is(entered.err, authority.ErrRemoved) {
			return authority.RefuseNode(l.store.Snapshot(), s.node)
		}
		if entered.err != nil {
			return rpc.NewError(connect.CodeUnavailable, entered.err)
		}
	case <-s.ended:
		return s.cause
	case <-ctx.Done():
		return ctx.Err()
	}
	interval := l.interval()
	if err := w.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Welcome{Welcome: &warrenv1.Welcome{
		ClusterId: cluster.GetMeta().GetId(), HeartbeatInterval: durationpb.New(interval), Volumes: true, KeptOutput: true, HeldImages: true, WatchedNodes: true,
		RequestCounts: l.requests != nil, Mirrors: true,
	}}}); err != nil {
		return err
	}
	l.enableAddresses(s, hello)
	s.monitor.start(interval, func(last time.Time) {
		l.endSession(s, connect.NewError(connect.CodeDeadlineExceeded, "the agent sent nothing for too long"),
			nodeUnknown(last, "its agent sent nothing for too long"))
	})
	defer s.monitor.stop()
	defer l.leaveGroups(s)
	go l.receive(s, w, slices.Contains(hello.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES)) // ends when the handler returns, or earlier: see messageStream
	return s.send(w)
}

// enter starts a session, unless its agent runs on a copy of the node's machine.
func (l *leadership) enter(ctx context.Context, hello *warrenv1.Hello, who caller.Caller) (*session, *nodeUpdate, error) {
	for dead := (*session)(nil); ; {
		s, entered, open := l.startSession(hello, who, dead)
		switch {
		case open != nil:
			if err := l.refuseCopy(ctx, open, hello, who); err != nil {
				return nil, nil, err
			}
			dead = open
		case s == nil:
			return nil, nil, notLeading()
		default:
			return s, entered, nil
		}
	}
}

// startSession makes a new session the only session of its node, and queues the update that the
// node is ready. If the node has an open session that may not be replaced, startSession changes
// nothing and returns the open session. There is one exception: the session `dead` may be replaced,
// because its agent did not answer.
func (l *leadership) startSession(hello *warrenv1.Hello, who caller.Caller, dead *session) (s *session, entered *nodeUpdate, open *session) {
	node, addr := hello.GetNodeId(), hostOf(who.Addr)
	s = newSession(l, node, hello.GetInstance(), who.Issuer)
	s.peersDigest, s.serviceDigests = hello.GetPeersDigest(), hello.GetServiceDigests()
	s.holds = slices.Contains(hello.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_HELD_TASKS)
	s.hasMirrors = mirroring.AgentReports(hello.GetFacts())
	s.mirrorsDue.Store(true)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, nil, nil
	}
	if before := l.sessions[node]; before != nil {
		if l.alive != nil && before != dead && !s.reopens(before) {
			return nil, nil, before
		}
		before.end(connect.NewError(connect.CodeAborted, "the node's agent has opened another session"))
	}
	l.sessions[node], s.lastPeer = s, l.lastPeer
	delete(l.disconnected, node)
	l.mirrors.Forget(node)
	delete(l.kept, node) // an agent reports its kept output only if there is any
	if !slices.Contains(hello.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_IMAGES) {
		delete(l.held, node) // an older agent has replaced the one that has reported these images
		delete(l.missing, node)
	}
	if connected := l.expected[node]; connected != nil {
		close(connected)
		delete(l.expected, node)
	}
	select {
	case l.nodeConnected <- struct{}{}:
	default:
	}
	l.logger.Info("node connected", "node", node, "hostname", hello.GetFacts().GetHostname(), "addr", addr)
	return s, l.nodeWriter.queue(node, nodeUpdate{
		state: warrenv1.NodeState_NODE_STATE_READY, addr: addr, facts: hello.GetFacts(),
		certificate: certificate{who.Issuer, who.Expires}, join: true,
	}), nil
}

// hostOf returns an address without its port, which changes with every connection.
func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}

// endSession ends s with the given cause. If s is still the node's current session, endSession
// queues the update e.
func (l *leadership) endSession(s *session, cause error, e nodeUpdate) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeSession(s, cause, e)
}

// removeSession is endSession for callers that hold the leadership's lock.
func (l *leadership) removeSession(s *session, cause error, e nodeUpdate) {
	if l.sessions[s.node] == s {
		delete(l.sessions, s.node)
		l.disconnected[s.node] = time.Now()
		answers := l.answersOthers(s.node) || time.Since(l.vouched[s.node]) < togetherTime
		e.answering = e.state == warrenv1.NodeState_NODE_STATE_UNKNOWN && !e.unreachable && answers
		delete(l.vouched, s.node)
		if !e.unreachable {
			l.keepAnswers(s)
		}
		l.nodeWriter.queue(s.node, e)
		l.logger.Info("node disconnected", "node", s.node, "why", e.message)
	}
	s.end(cause)
}

func (l *leadership) session(node string) *session {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sessions[node]
}

// interval returns the current heartbeat interval. The nodes that have not found this leader yet count,
// too. Otherwise the first nodes would seem silent while the leader is busy with the others.
func (l *leadership) interval() time.Duration {
	l.mu.Lock()
	sessions := len(l.sessions) + len(l.expected)
	l.mu.Unlock()
	return heartbeatInterval(l.store.Snapshot().Cluster(), sessions)
}

// receive handles the agent's messages. If the node has volumes, an agent that supports volumes
// reports them in its first message. So if another message comes first, the node has no volumes.
func (l *leadership) receive(s *session, w messageStream, volumes bool) {
	for first := volumes; ; first = false {
		m, err := w.Receive()
		if err != nil {
			if errors.Is(err, io.EOF) {
				err = connect.NewError(connect.CodeUnavailable, "the agent closed the session without a goodbye message")
			}
			l.endSession(s, err, nodeUnknown(time.Now(), sessionBroken))
			return
		}
		s.monitor.messageReceived()
		if first && m.GetVolumes() == nil {
			l.receiveVolumes(s, &warrenv1.VolumeReport{})
		}
		switch m := m.GetMessage().(type) {
		case *warrenv1.AttendRequest_Heartbeat:
			l.receiveClock(s, m.Heartbeat)
			if l.heartbeats != nil {
				l.heartbeats(s.node, m.Heartbeat)
			}
			if !s.answerHeartbeat() {
				l.endSession(s, rpc.NewError(connect.CodeUnavailable, errAgentTooSlow), nodeUnknown(time.Now(), errAgentTooSlow.Error()))
				return
			}
		case *warrenv1.AttendRequest_Report:
			l.queueReport(s, m.Report)
		case *warrenv1.AttendRequest_Facts:
			l.updateFacts(s, m.Facts)
		case *warrenv1.AttendRequest_Overlay:
			l.updateOverlay(s, m.Overlay)
		case *warrenv1.AttendRequest_Volumes:
			l.receiveVolumes(s, m.Volumes)
		case *warrenv1.AttendRequest_Mirrors:
			l.receiveMirrors(s, m.Mirrors)
		case *warrenv1.AttendRequest_KeptOutput:
			l.receiveKept(s, m.KeptOutput)
		case *warrenv1.AttendRequest_HeldImages:
			l.receiveHeld(s, m.HeldImages)
		case *warrenv1.AttendRequest_WatchedNodes:
			l.receiveWatched(s, m.WatchedNodes)
		case *warrenv1.AttendRequest_Requests:
			if l.requests != nil {
				l.requests(s.node, m.Requests)
			}
		case *warrenv1.AttendRequest_InForce:
			l.withdrawals.acknowledge(s, m.InForce.GetVersion())
		case *warrenv1.AttendRequest_Goodbye:
			if m.Goodbye.GetLeaving() {
				// The agent leaves the cluster. Its session ends when the node has been deleted
				// from the state.
				l.nodeWriter.queue(s.node, nodeUpdate{leave: true})
				return
			}
			left := nodeUpdate{state: warrenv1.NodeState_NODE_STATE_DISCONNECTED, since: time.Now(), message: "its agent closed the session"}
			if left.shuttingDown = m.Goodbye.GetShuttingDown(); left.shuttingDown {
				left.message = "the machine shuts down or reboots"
			}
			l.endSession(s, nil, left)
			return
		default:
			l.endSession(s, connect.NewError(connect.CodeInvalidArgument, "unexpected message: only the first message of a session can be hello"),
				nodeUnknown(time.Now(), sessionBroken))
			return
		}
	}
}

// updateFacts queues a write of the facts that the agent has reported about its machine.
func (l *leadership) updateFacts(s *session, facts *warrenv1.NodeFacts) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sessions[s.node] == s {
		l.nodeWriter.queue(s.node, nodeUpdate{state: warrenv1.NodeState_NODE_STATE_READY, facts: facts})
	}
}

// updateCertificate queues a write of the issuer and expiry time of the agent's new certificate.
func (l *leadership) updateCertificate(node string, c certificate) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sessions[node] != nil {
		l.nodeWriter.queueCertificate(node, c)
	}
}

// watchState marks in each session the changes of the state that must be sent to the agent. It does
// not wait until they are sent.
func (l *leadership) watchState(feed *state.Feed) error {
	for {
		batch, err := feed.Next(l.ctx)
		if err != nil {
			return err
		}
		if batch.Reset {
			l.indexServices(batch.Snapshot)
			l.markAddresses()
			l.updateUnreachable(batch.Snapshot)
			l.forEachSession(func(s *session) {
				s.markMirrors()
				s.markAllTasks()
				s.markDirectory()
				s.markDeletions()
				s.markNetwork(allNetworkChanges())
				s.markShared(sharedChanges{all: true})
			})
		}
		for _, c := range batch.Changes {
			l.noteAudience(batch.Snapshot, c)
		}
		for _, c := range batch.Changes {
			l.markChange(batch.Snapshot, c)
		}
	}
}

func (l *leadership) markChange(now state.Snapshot, c state.Change) {
	l.markMirrorChange(now, c)
	l.markNetworkChange(now, c)
	l.markSharedChange(now, c)
	object := c.After
	if object == nil {
		object = c.Before
	}
	switch key := state.KeyOf(object); key.Table {
	case statev1.Table_TABLE_SERVICE, statev1.Table_TABLE_REVISION, statev1.Table_TABLE_NODE, statev1.Table_TABLE_IMAGE,
		statev1.Table_TABLE_SCHEDULE, statev1.Table_TABLE_SECRET_DATA, statev1.Table_TABLE_MIRROR:
		l.markCopies()
	}
	l.markAddressChange(now, state.KeyOf(object).Table)
	switch key := state.KeyOf(object); key.Table {
	case statev1.Table_TABLE_TASK:
		if before, _ := c.Before.(*warrenv1.Task); !assigned(before) {
			l.markCopies() // the task waits, or changes where waiting tasks will run
		}
		// A task never changes its node, so it is enough to look at the newer object.
		if node := object.(*warrenv1.Task).GetNodeId(); node != "" && affectsAgent(c) {
			if s := l.session(node); s != nil {
				s.markTask(key.ID)
			}
		}
	case statev1.Table_TABLE_REVISION:
		l.markRevisionChange(now, c)
	case statev1.Table_TABLE_NODE:
		// Check that the node is still missing, because the agent may already have joined the
		// cluster again.
		if s := l.session(key.ID); s != nil && c.After == nil && now.Node(key.ID) == nil {
			l.endRemovedNode(s)
		}
	case statev1.Table_TABLE_SERVICE:
		if c.After == nil {
			l.markRemovedService(now, key.ID)
		}
		l.markFilesChange(now, c)
		l.markDependencyChange(now, c)
	case statev1.Table_TABLE_SECRET:
		l.markSecretChange(now, c)
	case statev1.Table_TABLE_VOLUME_COPY:
		l.markVolumeChange(c)
	case statev1.Table_TABLE_MEMBER:
		l.forEachSession(func(s *session) { s.markDirectory() })
	case statev1.Table_TABLE_CLUSTER:
		before, _ := c.Before.(*warrenv1.Cluster)
		after, _ := c.After.(*warrenv1.Cluster)
		l.forEachSession(func(s *session) {
			s.markDirectory()
			if state.FormatOf(before) != state.FormatOf(after) {
				l.queueVolumes(s) // a report about volumes may have waited for this data format
			}
		})
	case statev1.Table_TABLE_AUTHORITY:
		var removed []*session
		l.forEachSession(func(s *session) {
			s.markDirectory()
			if authority.IsRemoved(now.Authority(), s.node) {
				removed = append(removed, s)
			}
		})
		for _, s := range removed {
			l.endRemovedNode(s)
		}
	}
}

// markRevisionChange marks the tasks of a revision when the digest of the revision's image becomes
// known, or its steps advance. It marks only tasks that are not running yet, because only they need this.
func (l *leadership) markRevisionChange(now state.Snapshot, c state.Change) {
	before, _ := c.Before.(*warrenv1.Revision)
	after, _ := c.After.(*warrenv1.Revision)
	if after == nil || before.GetImageDigest() == after.GetImageDigest() && proto.Equal(before.GetSteps(), after.GetSteps()) {
		return
	}
	for task := range now.TasksByService(after.GetServiceId()) {
		if task.GetRevision() != after.GetNumber() || !assigned(task) || task.GetStatus().GetState() >= warrenv1.TaskState_TASK_STATE_RUNNING {
			continue
		}
		if s := l.session(task.GetNodeId()); s != nil {
			s.markTask(task.GetMeta().GetId())
		}
	}
}

// endRemovedNode ends the session of a node that was removed.
func (l *leadership) endRemovedNode(s *session) {
	l.endSession(s, authority.RefuseNode(l.store.Snapshot(), s.node), nodeUnknown(time.Now(), "it was removed from the cluster"))
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.disconnected, s.node)
	delete(l.kept, s.node)
	delete(l.held, s.node)
	delete(l.missing, s.node)
	l.withdrawals.releaseNode(s.node)
}

func (l *leadership) forEachSession(f func(*session)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.sessions {
		f(s)
	}
}

// waitForNode waits for a node that was ready when the leadership began, until the node has
// connected or is marked as unknown.
func (l *leadership) waitForNode(ctx context.Context, node string) {
	l.mu.Lock()
	connected := l.expected[node]
	l.mu.Unlock()
	if connected == nil {
		return
	}
	select {
	case <-connected:
	case <-ctx.Done():
	case <-l.ctx.Done():
	}
}

// firstNodeWait is how long a new leader waits for the nodes if none has connected within their grace period.
// After a long time without a leader, agents pause for up to 5 s between their attempts, and lose further
// seconds with each manager that is off. Without any node, no task could be replaced anyway.
const firstNodeWait = 15 * time.Second

// watchedWait is the time that such a late node gets to report which other nodes answer it.
const watchedWait = time.Second

// markMissingNodes waits for the nodes that were ready when the leadership began, so that their
// agents can connect to this manager. It then marks the nodes that have not connected as unknown.
// Their status says that they are unknown since the beginning of the leadership.
func (l *leadership) markMissingNodes(c *warrenv1.Cluster) error {
	start := time.Now()
	l.mu.Lock()
	nodes := len(l.expected)
	l.mu.Unlock()
	if !times.Wait(l.ctx, max(clusterspec.NodeGrace(c.GetSpec()), silenceTimeout(heartbeatInterval(c, nodes)))) {
		return l.ctx.Err()
	}
	l.mu.Lock()
	alone := len(l.nodeConnected) == 0 && len(l.expected) > 0 && c.GetSpec().GetNodeGrace() == nil
	l.mu.Unlock()
	if alone {
		select {
		case <-l.nodeConnected:
			times.Wait(l.ctx, watchedWait)
		case <-time.After(time.Until(start.Add(firstNodeWait))):
		case <-l.ctx.Done():
		}
		if err := l.ctx.Err(); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for node, connected := range l.expected {
		e := nodeUnknown(start, "its agent has not connected to the new leader")
		e.answering = l.answersOthers(node)
		l.nodeWriter.queue(node, e)
		close(connected)
		l.withdrawals.releaseNode(node)
	}
	clear(l.expected)
	return nil
}

// close ends every session and waits for the writes in progress.
func (l *leadership) close() {
	l.mu.Lock()
	l.closed = true
	for _, s := range l.sessions {
		s.end(notLeading())
	}
	clear(l.sessions)
	l.mirrors.Clear()
	l.withdrawals.close()
	l.mu.Unlock()
	l.reportWriters.Wait()
}
