package dispatch

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// maxQueued limits how many messages can wait to be sent to an agent. Assignments do not count.
	maxQueued = 1024
	// maxUnanswered limits how many heartbeats of an agent can wait for an answer. They wait while
	// the sender is still sending an earlier message. At the default interval, a slow connection
	// has half a minute to receive this message.
	maxUnanswered = 30
)

// errAgentTooSlow means that the session's agent does not read its messages fast enough.
var errAgentTooSlow = errors.New("the node's agent reads messages too slowly")

// session is the manager's side of an agent's stream. Changes are marked here until the sender
// sends them; only the sender writes to the stream. A slow agent therefore costs only the memory
// for the ids of its tasks.
type session struct {
	leadership *leadership
	node       string
	instance   string      // from the agent's hello
	issuer     string      // of the agent's certificate
	holds      bool        // the agent has AGENT_FEATURE_HELD_TASKS
	hasMirrors bool        // the agent has AGENT_FEATURE_MIRRORS
	mirrorsDue atomic.Bool // the assignments of mirrored volumes may have changed
	monitor    heartbeatMonitor
	wake       chan struct{} // contains one token when there is something to send
	ended      chan struct{}
	cause      error // why the session ended; set before ended is closed
	// appliedVersion is the newest version of the endpoints that the node has confirmed as applied.
	// The leadership's lock guards this field.
	appliedVersion uint64
	// watched contains the nodes that this node watches, and whether they are silent. It is nil if the
	// agent has not reported them. The leadership's lock guards this field.
	watched map[string]bool
	// unanswered is the same as in watchReport, and `clock` measures the node's clock. The leadership's
	// lock guards both fields.
	unanswered map[string]bool
	clock      clockMeter
	// floats is set if the agent receives floating addresses. The leadership's lock guards this field.
	floats bool
	// groups are those to which the node belongs: see audience. Only the sender uses this field.
	groups map[string]struct{}
	// volumes is the latest report about the node's volumes, or nil before the first one. The
	// leadership's lock guards this field.
	volumes *volumeReport
	once    sync.Once
	// sentDirectory is the last directory that was sent. Only the sender uses it.
	sentDirectory *warrenv1.Directory
	// sentConfig is the last network configuration that was sent. Only the sender uses it.
	sentConfig *warrenv1.NetworkConfig
	// lastPeer is this session's position in the list of changed peers. Only the sender uses it.
	lastPeer *peerChange
	// These digests are from the agent's hello, and nil after the first messages. Only the sender uses them.
	peersDigest    []byte
	serviceDigests map[string]uint64

	mu                   sync.Mutex
	full                 bool // send all assignments
	directory            bool // the directory may have changed
	deletions            bool // users may have deleted volumes that the node has
	network              networkChanges
	shared               sharedChanges
	keep                 *warrenv1.KeepImages         // the images that the node must keep, if the agent does not know them yet
	addresses            *warrenv1.AddressAssignments // if the agent does not know them yet
	hasFiles             bool                         // all shared files have been sent to the node
	dirty                map[string]struct{}          // tasks whose assignments may have changed
	unansweredHeartbeats int                          // one answer is enough for all of them
	ask                  bool                         // the agent must send a heartbeat at once
	queued               []*warrenv1.AttendResponse
	reports              reportQueue
}

func newSession(l *leadership, node, instance, issuer string) *session {
	return &session{
		leadership: l, node: node, instance: instance, issuer: issuer,
		wake: make(chan struct{}, 1), ended: make(chan struct{}),
		full: true, directory: true, deletions: true, dirty: map[string]struct{}{}, network: allNetworkChanges(), groups: map[string]struct{}{},
		shared: sharedChanges{all: true},
	}
}

// end closes the session. The session's stream then ends with the error `cause`, which is nil if
// the agent has ended the session or the stream has failed. Only the first call has an effect.
func (s *session) end(cause error) {
	s.once.Do(func() {
		s.cause = cause
		close(s.ended)
	})
}

func (s *session) markTask(task string) {
	s.mu.Lock()
	s.dirty[task] = struct{}{}
	s.mu.Unlock()
	s.wakeSender()
}

func (s *session) markAllTasks() {
	s.mu.Lock()
	s.full = true
	s.mu.Unlock()
	s.wakeSender()
}

func (s *session) markDirectory() {
	s.mu.Lock()
	s.directory = true
	s.mu.Unlock()
	s.wakeSender()
}

func (s *session) markDeletions() {
	s.mu.Lock()
	s.deletions = true
	s.mu.Unlock()
	s.wakeSender()
}

// answerHeartbeat makes the sender answer a heartbeat. It returns false if so many heartbeats are
// unanswered that the agent cannot be reading its messages.
func (s *session) answerHeartbeat() bool {
	s.mu.Lock()
	s.unansweredHeartbeats++
	reading := s.unansweredHeartbeats <= maxUnanswered
	s.mu.Unlock()
	s.wakeSender()
	return reading
}

func (s *session) queue(m *warrenv1.AttendResponse) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queued) >= maxQueued {
		return errAgentTooSlow
	}
	s.queued = append(s.queued, m)
	s.wakeSender()
	return nil
}

func (s *session) wakeSender() {
	select {
	case s.wake <- struct{}{}:
	default: // the sender has not read the last signal yet, and will send this change too
	}
}

// outgoing lists what the sender must send next.
type outgoing struct {
	heartbeat bool
	ask       bool
	full      bool
	directory bool
	deletions bool
	dirty     map[string]struct{}
	network   networkChanges
	shared    sharedChanges
	keep      *warrenv1.KeepImages
	queued    []*warrenv1.AttendResponse
}

func (s *session) takeOutgoing() outgoing {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := outgoing{heartbeat: s.unansweredHeartbeats > 0, ask: s.ask, full: s.full, directory: s.directory, deletions: s.deletions, queued: s.queued}
	s.unansweredHeartbeats, s.full, s.directory, s.deletions, s.queued = 0, false, false, false, nil
	out.network, s.network = s.network, networkChanges{}
	out.network.peers, s.lastPeer = s.lastPeer.later(s.node)
	out.keep, s.keep = s.keep, nil
	s.ask = false
	out.shared, s.shared = s.shared, sharedChanges{}
	if len(s.dirty) > 0 {
		out.dirty, s.dirty = s.dirty, map[string]struct{}{}
	}
	return out
}

// send writes marked changes and queued messages to the stream until the session ends.
func (s *session) send(stream messageStream) error {
	w := &mirrorStream{messageStream: stream, session: s}
	assignments := newSentAssignments(s.node, s.leadership.withdrawals.mayStop, s.leadership.openSecret, s.leadership.logger)
	assignments.holds = s.holds
	shared := &sentShared{node: s.node, openSecret: s.leadership.openSecret, logger: s.leadership.logger}
	for {
		err := w.sendMirrors()
		if err == nil {
			s.leadership.senders.Wait(nil)
			err = s.sendOutgoing(w, s.takeOutgoing(), assignments, shared)
		}
		if err != nil {
			return fmt.Errorf("send a message to node %s: %w", s.node, err)
		}
		select {
		case <-s.wake:
		case <-s.ended:
			return s.cause
		}
	}
}

// sendOutgoing sends shared files before network changes, because these contain routes, which need
// their certificates and secrets. It sends network changes before assignments, because assignments
// depend on them, and assignments before queued messages, so that no message requests a stream of a
// task that the agent does not know.
func (s *session) sendOutgoing(w messageStream, out outgoing, assignments *sentAssignments, shared *sentShared) error {
	if out.heartbeat || out.ask {
		interval := s.leadership.interval()
		s.monitor.setInterval(interval)
		if err := w.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Heartbeat{
			Heartbeat: &warrenv1.Heartbeat{Interval: durationpb.New(interval), Answer: out.ask},
		}}); err != nil {
			return err
		}
	}
	if err := s.sendAddresses(w); err != nil { // early: a drained node hands its addresses over first
		return err
	}
	// Take the snapshot now, after the marked changes were taken from the session. The snapshot
	// then contains all of these changes.
	snapshot := s.snapshot(&out)
	if out.directory {
		if err := s.sendDirectory(w, s.leadership.directory(snapshot)); err != nil {
			return err
		}
	}
	for m := range shared.messages(snapshot, out.shared) {
		if len(m.GetFiles()) > 0 {
			s.leadership.nodeWriter.queueReceived(snapshot, s.node, shared.received)
		}
		if !m.GetMore() {
			s.setHasFiles(shared.complete) // now, because the node may answer this message with a file
		}
		if err := w.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_SharedFiles{SharedFiles: m}}); err != nil {
			return err
		}
	}
	if err := s.sendNetwork(w, snapshot, out.network); err != nil {
		return err
	}
	messages := assignments.changedAssignments(snapshot, out.dirty)
	if out.full {
		messages = assignments.fullSet(snapshot)
	}
	for m := range messages {
		values := assignments.newSecrets(snapshot, m)
		s.leadership.nodeWriter.queueReceived(snapshot, s.node, receivedValues(values))
		if err := sendSecrets(w, values); err != nil {
			return err
		}
		if err := w.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Assignments{Assignments: m}}); err != nil {
			return err
		}
		if s.leadership.observer != nil {
			s.leadership.observer.Sent(snapshot, m)
		}
	}
	if out.deletions {
		if ids := volumesToDelete(snapshot, s.node); len(ids) > 0 {
			if err := w.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_DeleteVolumes{DeleteVolumes: &warrenv1.DeleteVolumes{VolumeIds: ids}}}); err != nil {
				return err
			}
		}
	}
	if out.keep != nil { // after the assignments: the images of tasks come first
		if err := w.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_KeepImages{KeepImages: out.keep}}); err != nil {
			return err
		}
	}
	for _, m := range out.queued {
		if err := w.Send(m); err != nil {
			return err
		}
	}
	return nil
}

// sendDirectory sends the directory if it has changed.
func (s *session) sendDirectory(w messageStream, d *warrenv1.Directory) error {
	if d == nil || proto.Equal(d, s.sentDirectory) {
		return nil
	}
	s.sentDirectory = d
	return w.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Directory{Directory: d}})
}
