package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	maxReports      = 1000             // tasks reported at a time, so that heartbeats are sent in between
	maxReportBytes  = 1 << 20          // size of one message; managers refuse messages of more than 4 MiB
	minTimeout      = 3 * time.Second  // a session is never ended for a shorter silence
	welcomeTimeout  = 3 * time.Second  // from hello to welcome: less than the silence after which a node is unknown
	silentTimeout   = time.Second / 2  // for an answer of the manager if a watched node is silent
	goodbyeTimeout  = time.Second      // for the manager to receive the goodbye
	leaveTimeout    = 5 * time.Second  // for the managers to remove a node that leaves
	defaultInterval = 2 * time.Second  // between heartbeats, if the manager sets none
	maxInterval     = 10 * time.Minute // a longer interval is a manager's mistake and is ignored
)

// session is one session with one manager.
type session struct {
	*client
	manager  string
	conn     *connection
	stream   warrenv1connect.SessionServiceAttendClientStream
	ctx      context.Context // the context of the stream
	cancel   context.CancelCauseFunc
	keepConn func() bool // keeps the end of ctx from closing conn; false if it is too late
	began    time.Time
	interval atomic.Int64        // between heartbeats, in nanoseconds
	timeout  *time.Timer         // ends the session when the manager is silent for too long
	facts    *warrenv1.NodeFacts // the facts that were sent last
	volumes  bool                // the manager accepts reports about volumes
	mirrors  bool                // the manager accepts reports about mirrored volumes
	locates  bool                // the manager knows the sources of images
	watches  bool                // the manager accepts reports about watched nodes
	compares bool                // the manager accepts counts of web requests, and the node may have some
	minute   uint64              // the number of the last minute whose figures were sent
	asked    chan struct{}       // readable if the manager waits for a heartbeat
	// kept and held are nil if the manager does not accept such reports.
	kept *reportedList[*warrenv1.KeptService]
	held *reportedList[*warrenv1.HeldImage]
	// missing is the last reported list of images that the node cannot get.
	missing []*warrenv1.MissingImage
}

// known contains the digests of the peers and services that a manager need not send again.
type known struct {
	peers    []byte
	services map[string]uint64
}

// connect opens a session with a manager and waits for the manager's welcome message. The caller
// must call run or close on the session. The digests must be empty while another session is
// open, because that session can still change the peers and endpoints.
func (c *client) connect(ctx context.Context, manager string, digests known) (*session, error) {
	s := &session{client: c, manager: manager, facts: c.Facts.Collect(ctx), conn: c.connectionTo(manager), began: time.Now(), asked: make(chan struct{}, 1)}
	// The stream continues after ctx has ended, so that the agent can still send a goodbye.
	s.ctx, s.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	s.keepConn = context.AfterFunc(s.ctx, s.conn.close)
	s.timeout = time.AfterFunc(c.patience(), func() {
		s.cancel(errors.New("the manager does not respond"))
	})
	defer context.AfterFunc(ctx, func() { s.timeout.Reset(goodbyeTimeout) })()
	var err error
	if s.stream, err = s.conn.client.Attend(s.ctx); err == nil {
		err = s.handshake(digests)
	}
	if err != nil {
		err = causeOf(s.ctx, err)
		s.close(err)
		return nil, err
	}
	return s, nil
}

// close ends the stream at once. It also closes the connection, unless the next session can use it.
func (s *session) close(why error) {
	s.timeout.Stop()
	kept := s.worthKeeping(why) && s.keepConn()
	s.cancel(why)
	if kept {
		s.setSpare(&spare{s.manager, s.conn})
	} else {
		s.conn.close()
	}
}

// run runs the session until it breaks, ctx ends, or a new session replaces it. It returns the new
// session, if there is one.
func (s *session) run(ctx context.Context) (*session, error) {
	defer context.AfterFunc(ctx, func() {
		if leaves(ctx) {
			s.timeout.Reset(leaveTimeout)
		} else {
			s.timeout.Reset(goodbyeTimeout)
		}
	})()
	received := make(chan error, 1)
	go func() {
		defer close(received)
		received <- s.receive(ctx)
	}()
	fresh, err := s.transmit(ctx, received)
	err = causeOf(s.ctx, err)
	s.close(err)
	for range received { // wait until receive has returned
	}
	return fresh, err
}

// causeOf returns why the agent ended the stream, or err if the agent did not end it.
func causeOf(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// handshake sends the hello message and waits for the manager's welcome message.
func (s *session) handshake(digests known) error {
	hello := &warrenv1.Hello{
		NodeId: s.NodeID, ClusterId: s.ClusterID, Facts: s.facts, Instance: s.Instance,
		PeersDigest: digests.peers, ServiceDigests: digests.services,
	}
	if err := s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Hello{Hello: hello}}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	answer, err := s.stream.Receive()
	if err != nil {
		return err
	}
	welcome := answer.GetWelcome()
	if welcome == nil {
		return fmt.Errorf("the manager answered hello with %T instead of a welcome", answer.GetMessage())
	}
	if theirs := welcome.GetClusterId(); theirs != s.ClusterID {
		return otherCluster(s.ClusterID, theirs)
	}
	s.volumes, s.compares = welcome.GetVolumes(), welcome.GetRequestCounts() && s.Requests != nil
	if welcome.GetKeptOutput() {
		s.kept = &reportedList[*warrenv1.KeptService]{id: (*warrenv1.KeptService).GetServiceId}
	}
	s.locates, s.watches, s.mirrors = welcome.GetHeldImages(), welcome.GetWatchedNodes(), welcome.GetMirrors()
	if s.locates && s.Images != nil {
		s.held = &reportedList[*warrenv1.HeldImage]{id: (*warrenv1.HeldImage).GetDigest}
	}
	s.setInterval(welcome.GetHeartbeatInterval().AsDuration())
	return nil
}

// setInterval applies the time between heartbeats that the manager has sent.
func (s *session) setInterval(interval time.Duration) {
	if interval <= 0 || interval > maxInterval {
		interval = defaultInterval
	}
	s.interval.Store(int64(interval))
	s.lastInterval.Store(int64(interval))
	s.resetTimeout()
}

// resetTimeout restarts the timeout that ends the session if the manager is silent. The timeout is
// three heartbeat intervals, at least minTimeout.
func (s *session) resetTimeout() {
	s.timeout.Reset(max(minTimeout, 3*time.Duration(s.interval.Load())))
}

// receive applies the manager's messages until the stream ends.
func (s *session) receive(ctx context.Context) error {
	for {
		message, err := s.stream.Receive()
		if err != nil {
			if errors.Is(err, io.EOF) {
				return errors.New("the manager ended the session")
			}
			return err
		}
		if ctx.Err() != nil {
			continue // the agent is stopping: only the end of the stream matters
		}
		switch m := message.GetMessage().(type) {
		case *warrenv1.AttendResponse_Heartbeat:
			s.setInterval(m.Heartbeat.GetInterval().AsDuration())
			if m.Heartbeat.GetAnswer() {
				select {
				case s.asked <- struct{}{}:
				default:
				}
			}
			continue
		case *warrenv1.AttendResponse_Assignments:
			s.Logger.Debug("received assignments", "manager", s.manager, "full", m.Assignments.GetFull(), "tasks", len(m.Assignments.GetTasks()), "removed", len(m.Assignments.GetRemoved()))
			s.Tasks.Apply(m.Assignments)
		case *warrenv1.AttendResponse_Secrets:
			s.Secrets.Receive(m.Secrets)
		case *warrenv1.AttendResponse_SharedFiles:
			s.Ingress.Receive(m.SharedFiles)
		case *warrenv1.AttendResponse_OpenStream:
			s.openStream(ctx, s.manager, m.OpenStream)
		case *warrenv1.AttendResponse_CloseStream:
			s.closeStream(m.CloseStream.GetStreamId())
		case *warrenv1.AttendResponse_Directory:
			s.Managers.ApplyDirectory(m.Directory, s.manager)
			s.Secrets.Configure(m.Directory.GetSecretsOnNodes())
			s.Ingress.Configure(m.Directory.GetSecretsOnNodes())
			if s.AllowFormat != nil {
				s.AllowFormat(m.Directory.GetAgentFormat())
			}
		case *warrenv1.AttendResponse_Network:
			s.Network.Configure(m.Network)
		case *warrenv1.AttendResponse_Peers:
			// Managers that know watched nodes also know which nodes keep the addresses of clients.
			s.Network.ApplyPeers(m.Peers, !s.watches)
		case *warrenv1.AttendResponse_Endpoints:
			s.Network.ApplyEndpoints(m.Endpoints)
		case *warrenv1.AttendResponse_Addresses:
			if err := s.receiveAddresses(m.Addresses); err != nil {
				return err
			}
		case *warrenv1.AttendResponse_Mirrors:
			s.Mirrors.Apply(m.Mirrors)
		case *warrenv1.AttendResponse_DeleteVolumes:
			s.Volumes.Delete(m.DeleteVolumes.GetVolumeIds())
		case *warrenv1.AttendResponse_KeepImages:
			if s.Images != nil {
				s.Images.Keep(m.KeepImages)
			}
		case *warrenv1.AttendResponse_RemovedServices:
			if err := s.Logs.ServicesRemoved(m.RemovedServices.GetServiceIds()); err != nil {
				s.Logger.Error("the output of removed services may stay for more than a day", "error", err)
			}
		}
		s.resetTimeout()
	}
}

// transmit sends status reports, facts about the machine and other changes to the manager. It
// returns when the stream ends, or when ctx has ended and the manager has received the goodbye.
// After a signal from Reopen, transmit opens a new session. It continues to send in the current
// session until the new one is open, and then returns the new session.
func (s *session) transmit(ctx context.Context, received <-chan error) (*session, error) {
	s.Reports.Rewind()
	if err := cmp.Or(
		s.sendFirstVolumes(), s.sendMirrors(), s.sendOverlayStatus(), s.sendEndpointsVersion(), s.sendKept(), s.sendHeld(),
		s.sendWatched(), s.sendRequests(true),
	); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	heartbeat := time.NewTimer(time.Duration(s.interval.Load()))
	defer heartbeat.Stop()
	var held <-chan struct{}
	if s.Images != nil {
		held = s.Images.HeldChanged()
	}
	// Facts are collected in the background, so that a slow containerd cannot delay heartbeats.
	factsChanged, collected := s.Facts.Changed(), make(chan *warrenv1.NodeFacts, 1)
	var opening chan *session // receives the new session, or nil if that failed; nil while none is being opened
	ended := func(err error) (*session, error) {
		if opening == nil {
			return nil, err
		}
		// If a new session is being opened, wait for it: the manager ends this session when it has
		// accepted the new one.
		return <-opening, err
	}
	for {
		var err error
		select {
		case err := <-received:
			return ended(err)
		case fresh := <-opening:
			opening = nil
			if fresh != nil {
				return fresh, errSuperseded
			}
		case <-s.Reopen:
			if opening == nil {
				fresh := make(chan *session, 1)
				s.streams.Go(func() { fresh <- s.reopen(ctx) })
				opening = fresh
			}
		case <-ctx.Done():
			err := s.sendGoodbye(ctx, received)
			if fresh, _ := ended(err); fresh != nil {
				fresh.close(err)
			}
			return nil, err
		case <-heartbeat.C:
			heartbeat.Reset(time.Duration(s.interval.Load()))
			s.keepStandby(ctx, s.manager)
			err = s.sendHeartbeat()
		case <-s.asked:
			err = s.sendHeartbeat()
		case <-s.Reports.Ready():
			err = s.sendReports(s.Reports.Take(maxReports))
		case <-s.Volumes.Changed():
			err = s.sendVolumes()
		case <-s.Mirrors.Changed():
			err = s.sendMirrors()
		case <-s.Logs.KeptChanged():
			err = s.sendKept()
		case <-s.requestsChanged():
			err = s.sendRequests(false)
		case <-held:
			err = s.sendHeld()
		case <-s.Network.Changed():
			err = s.sendOverlayStatus()
		case <-s.Network.Applied():
			err = s.sendEndpointsVersion()
		case <-s.Network.WatchedChanged():
			err = cmp.Or(s.sendWatched(), s.checkManager())
		case <-factsChanged:
			factsChanged = nil // one collection at a time
			s.streams.Go(func() { collected <- s.Facts.Collect(ctx) })
		case facts := <-collected:
			factsChanged = s.Facts.Changed()
			if equalFacts(facts, s.facts) {
				continue
			}
			s.facts = facts
			err = s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Facts{Facts: facts}})
		}
		switch {
		case errors.Is(err, io.EOF):
			return ended(<-received) // receive returns why the stream has ended
		case err != nil:
			return ended(err)
		}
	}
}

// errSuperseded is the error of a session that ended because a new session has replaced it.
var errSuperseded = errors.New("a new session has replaced this session")

// reopen opens another session with the same manager. It returns nil if that fails; the current
// session then continues.
func (s *session) reopen(ctx context.Context) *session {
	fresh, err := s.connect(ctx, s.manager, known{})
	if err != nil {
		s.Logger.Warn("cannot open a new session; the old one continues", "manager", s.manager, "error", err)
		return nil
	}
	return fresh
}

func (s *session) sendHeartbeat() error {
	heartbeat := &warrenv1.Heartbeat{Time: timestamppb.Now()}
	if s.Figures != nil {
		s.minute = s.Figures(heartbeat, s.minute)
	}
	return s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Heartbeat{Heartbeat: heartbeat}})
}

// sendWatched reports which nodes this node watches, and which of them are silent. The first report
// is sent even if the list is empty. It shows that this agent answers a manager that waits for a
// heartbeat.
func (s *session) sendWatched() error {
	if !s.watches {
		return nil
	}
	watched := &warrenv1.WatchedNodes{Nodes: s.Network.WatchedNodes(), Unanswered: s.Network.UnansweredNodes()}
	return s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_WatchedNodes{WatchedNodes: watched}})
}

// checkManager requires that the manager answers a heartbeat soon, if a watched node is silent. The
// manager, or the leader, may have run on the same machine. If there is no answer, the agent connects
// to another manager.
func (s *session) checkManager() error {
	if !s.watches || !slices.ContainsFunc(s.Network.WatchedNodes(), (*warrenv1.WatchedNode).GetSilent) {
		return nil
	}
	s.machineLost.Store(new(time.Now()))
	s.timeout.Reset(silentTimeout) // each message of the manager sets the usual timeout again
	return s.sendHeartbeat()
}

// sendOverlayStatus sends the status of the node's overlay, once it is known.
func (s *session) sendOverlayStatus() error {
	status := s.Network.Status()
	if status == nil {
		return nil
	}
	return s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Overlay{Overlay: status}})
}

// sendEndpointsVersion sends the version of the endpoints that the node has applied. The version
// numbers are the same on all managers.
func (s *session) sendEndpointsVersion() error {
	version := s.Network.AppliedVersion()
	if version == 0 {
		return nil
	}
	s.Logger.Debug("applied endpoints", "manager", s.manager, "version", version)
	return s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_InForce{InForce: &warrenv1.EndpointsInForce{Version: version}}})
}

// sendFirstVolumes reports the node's volumes at the start of a session. It sends nothing if the
// node has no volumes.
func (s *session) sendFirstVolumes() error {
	if len(s.Volumes.ListNamed()) == 0 {
		return nil
	}
	return s.sendVolumes()
}

// sendVolumes reports the node's volumes. It sends nothing to a manager of the first release, which
// would end the session.
func (s *session) sendVolumes() error {
	if !s.volumes {
		return nil
	}
	report := &warrenv1.VolumeReport{Volumes: s.Volumes.ListNamed(), Written: s.Volumes.ListWritten()}
	if proto.Size(report) > maxReportBytes {
		// The managers refuse messages that are larger than 4 MiB. They already know the labels of
		// their volumes, so send only the ids and names.
		for i, v := range report.GetVolumes() {
			report.Volumes[i] = &warrenv1.Volume{Meta: &warrenv1.Meta{Id: v.GetMeta().GetId()}, Spec: &warrenv1.VolumeSpec{Name: v.GetSpec().GetName()}}
		}
	}
	return s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Volumes{Volumes: report}})
}

// sendReports first reports new volumes, which the tasks may use, and kept output, which users can
// read as soon as a removed service has disappeared. Then it sends the reports, in several messages
// if necessary. Each message also counts as a heartbeat.
func (s *session) sendReports(reports []*warrenv1.TaskReport) error {
	select {
	case <-s.Volumes.Changed():
		if err := s.sendVolumes(); err != nil {
			return err
		}
	default:
	}
	select {
	case <-s.Logs.KeptChanged():
		if err := s.sendKept(); err != nil {
			return err
		}
	default:
	}
	for piece := range batches(reports) {
		report := &warrenv1.StatusReport{Tasks: piece}
		if err := s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Report{Report: report}}); err != nil {
			return err
		}
	}
	return nil
}

// batches splits reports into batches for one message each. A batch has at most maxReportBytes.
// Only a single report may be larger.
func batches(reports []*warrenv1.TaskReport) iter.Seq[[]*warrenv1.TaskReport] {
	return func(yield func([]*warrenv1.TaskReport) bool) {
		begin, size := 0, 0
		for i, r := range reports {
			of := proto.Size(r)
			if i > begin && size+of > maxReportBytes {
				if !yield(reports[begin:i]) {
					return
				}
				begin, size = i, 0
			}
			size += of
		}
		if begin < len(reports) {
			yield(reports[begin:])
		}
	}
}

// equalFacts reports whether a and b are equal. The free disk space always changes, so it may
// differ by a hundredth of the disk.
func equalFacts(a, b *warrenv1.NodeFacts) bool {
	const part = 100
	before, after := a.GetDiskFreeBytes(), b.GetDiskFreeBytes()
	if max(before, after)-min(before, after) > b.GetDiskBytes()/part {
		return false
	}
	a = proto.CloneOf(a)
	a.DiskFreeBytes = after
	return proto.Equal(a, b)
}

// sendGoodbye sends a goodbye and waits until the manager has ended the stream, at most
// goodbyeTimeout, or leaveTimeout if the node leaves its cluster.
func (s *session) sendGoodbye(ctx context.Context, received <-chan error) error {
	if errors.Is(context.Cause(ctx), ErrVanish) {
		return ctx.Err()
	}
	leaving := leaves(ctx)
	goodbye := &warrenv1.Goodbye{Leaving: leaving, ShuttingDown: !leaving && s.ShuttingDown != nil && s.ShuttingDown()}
	_ = s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Goodbye{Goodbye: goodbye}})
	if !leaving {
		_ = s.stream.CloseSend()
	}
	if err := <-received; leaving && connect.CodeOf(err) != connect.CodeUnauthenticated {
		s.breakSession(ctx)
	}
	return ctx.Err()
}

// leaves reports whether ctx has ended because the node leaves its cluster.
func leaves(ctx context.Context) bool { return errors.Is(context.Cause(ctx), ErrLeave) }

// breakSession opens another session and breaks it, so that the managers replace the node's tasks
// soon. It is called if the manager has not removed a node that leaves the cluster. This happens
// with managers of the first release: they expect every node to return after its goodbye, and
// replace its tasks only after a minute. After a broken session, they replace the tasks within
// seconds.
func (s *session) breakSession(ctx context.Context) {
	s.Logger.Warn("the manager has not removed this node: run `warrenctl node rm` with the node's id when the node is down", "manager", s.manager, "node", s.NodeID)
	if fresh, err := s.connect(context.WithoutCancel(ctx), s.manager, known{}); err == nil {
		fresh.close(ErrLeave)
	}
}

// send sends a message. It returns io.EOF if the stream has ended; Receive returns the reason.
func (s *session) send(message *warrenv1.AttendRequest) error { return s.stream.Send(message) }
