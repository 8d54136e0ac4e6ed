package logstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// fixture is one call of StreamLogs, in the virtual time of synctest. The test acts as the nodes.
type fixture struct {
	t           *testing.T
	store       *state.Store
	s           *Service
	unreachable map[string]bool                  // nodes without a session
	kept        map[string]*warrenv1.KeptService // by node
	opened      chan *nodeStream

	ctx    context.Context
	cancel context.CancelFunc
	got    chan string // the received lines as TASK:TEXT, and notices
	done   chan struct{}
	err    error
}

// nodeStream is the node's end of a stream.
type nodeStream struct {
	task      string
	node      string
	access    string // the service of an access log
	selection *warrenv1.LogSelection
	messages  chan *warrenv1.RelayRequest
	end       chan error
	closed    chan struct{}
}

func (p *nodeStream) Receive(ctx context.Context) (*warrenv1.RelayRequest, error) {
	select {
	case m := <-p.messages:
		return m, nil
	case err := <-p.end:
		return nil, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *nodeStream) Close() { close(p.closed) }

// send makes the node send log lines. Each argument contains the time of the line in seconds, and
// its text, such as "3 hello".
func (p *nodeStream) send(lines ...string) { p.batch(false, lines...) }

// caughtUp sends lines and marks the last one as the end of the backlog.
func (p *nodeStream) caughtUp(lines ...string) { p.batch(true, lines...) }

func (p *nodeStream) batch(caughtUp bool, lines ...string) {
	batch := &warrenv1.LogBatch{CaughtUp: caughtUp}
	for _, l := range lines {
		var second int64
		var text string
		if _, err := fmt.Sscan(l, &second, &text); err != nil {
			panic(err)
		}
		batch.Lines = append(batch.Lines, &warrenv1.LogLine{
			TaskId: "whatever", Line: []byte(text), Time: &timestamppb.Timestamp{Seconds: second},
		})
	}
	p.messages <- &warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Logs{Logs: batch}}
}

func newFixture(t *testing.T, objects ...state.Object) *fixture {
	b := &fixture{
		t: t, store: statetest.New(t, objects...), unreachable: map[string]bool{}, opened: make(chan *nodeStream, 2*maxSources),
		got: make(chan string, 1<<16), done: make(chan struct{}),
	}
	b.s = &Service{store: b.store, refs: Refs{
		Service: func(s state.Snapshot, ref string) (*warrenv1.Service, error) {
			if found := s.ServiceByName(ref); found != nil {
				return found, nil
			}
			return nil, connect.NewError(connect.CodeNotFound, "no such service")
		},
		Task: func(s state.Snapshot, ref string) (*warrenv1.Task, error) { return s.Task(ref), nil },
		Removed: func(ctx context.Context, s state.Snapshot, ref string, kept iter.Seq2[string, *warrenv1.KeptService]) ([]string, error) {
			found, err := requests.FindRemoved(ctx, s, ref, kept)
			if err != nil {
				return nil, connect.NewError(connect.CodeNotFound, "no such service")
			}
			return found, nil
		},
		Kept: func() iter.Seq2[string, *warrenv1.KeptService] { return maps.All(b.kept) },
	}}
	b.s.open = func(_ context.Context, node string, ask *warrenv1.OpenStream) (stream, error) {
		if b.unreachable[node] {
			return nil, errors.New("away")
		}
		p := &nodeStream{
			task: cmp.Or(ask.GetLogs().GetTaskId(), ask.GetLogs().GetKeptServiceId()), node: node, access: ask.GetLogs().GetAccessServiceId(), selection: ask.GetLogs().GetSelection(),
			messages: make(chan *warrenv1.RelayRequest), end: make(chan error), closed: make(chan struct{}),
		}
		b.opened <- p
		return p, nil
	}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	t.Cleanup(b.cancel)
	return b
}

// The fixture appends one of these to each notice, depending on StreamLogsResponse.incomplete.
const cutOff, harmless = " [cut off]", " [harmless]"

// read starts the call.
func (b *fixture) read(req *warrenv1.StreamLogsRequest) {
	go func() {
		b.err = b.s.stream(b.ctx, req, func(m *warrenv1.StreamLogsResponse) error {
			for _, l := range m.GetLines() {
				b.got <- l.GetTaskName() + ":" + string(l.GetLine())
			}
			if m.GetNotice() != "" {
				b.got <- m.GetNotice() + map[bool]string{true: cutOff, false: harmless}[m.GetIncomplete()]
			}
			return nil
		})
		close(b.done)
	}()
	synctest.Wait()
}

func (b *fixture) service(follow bool) {
	b.read(&warrenv1.StreamLogsRequest{
		Target:    &warrenv1.StreamLogsRequest_Service{Service: "web"},
		Selection: &warrenv1.LogSelection{Follow: follow},
	})
}

// streams waits until the reader has opened n streams, and returns them by the id of their task.
// The test fails if the reader opens more.
func (b *fixture) streams(n int) map[string]*nodeStream {
	b.t.Helper()
	found := map[string]*nodeStream{}
	for range n {
		p := <-b.opened
		found[p.task] = p
	}
	synctest.Wait()
	select {
	case p := <-b.opened:
		b.t.Fatalf("unexpected stream of %s", p.task)
	default:
	}
	return found
}

// expect checks that exactly these lines and notices have arrived since the last call.
func (b *fixture) expect(want ...string) {
	b.t.Helper()
	synctest.Wait()
	var got []string
	for len(b.got) > 0 {
		got = append(got, <-b.got)
	}
	if !slices.Equal(got, want) {
		b.t.Fatalf("got %q, want %q", got, want)
	}
}

// notice checks that exactly one notice has arrived, and that it contains the words.
func (b *fixture) notice(words ...string) {
	b.t.Helper()
	synctest.Wait()
	if len(b.got) != 1 {
		b.t.Fatalf("got %d messages, want one notice", len(b.got))
	}
	got := <-b.got
	for _, w := range words {
		if !strings.Contains(got, w) {
			b.t.Errorf("got notice %q, want it to contain %q", got, w)
		}
	}
}

func (b *fixture) ended(want bool) {
	b.t.Helper()
	synctest.Wait()
	select {
	case <-b.done:
		if !want || b.err != nil {
			b.t.Errorf("the call ended with %v", b.err)
		}
	default:
		if want {
			b.t.Error("the call has not ended")
		}
	}
}

// twoTasks returns a service with two tasks on two nodes.
func twoTasks() []state.Object {
	return []state.Object{
		statetest.Cluster(), statetest.Node("n1"), statetest.Node("n2"), statetest.Replicated("web", 2),
		statetest.Task("t1", "web", 1, "n1"), statetest.Task("t2", "web", 2, "n2"),
	}
}

func TestLogsMergedByTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, twoTasks()...)
		b.service(false)
		taps := b.streams(2)
		taps["t1"].send("1 a", "4 d")
		b.expect() // nothing yet, because lines of t2 may be older
		taps["t2"].send("2 b", "3 c")
		b.expect("web.1:a", "web.2:b", "web.2:c")
		taps["t2"].caughtUp("5 e", "9 h")
		b.expect("web.1:d")
		taps["t1"].send("6 f")
		b.expect("web.2:e", "web.1:f")
		taps["t1"].caughtUp()
		b.expect("web.2:h")
		b.ended(true)
		<-taps["t1"].closed
		<-taps["t2"].closed
	})
}

func TestLogsOfGlobalServiceShowNodeNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := statetest.New(t, statetest.Node("n1", func(n *warrenv1.Node) { n.Facts.Hostname = "alpha" }),
			statetest.Global("web"), statetest.Task("t1", "web", 0, "n1"))
		s := store.Snapshot()
		source := newSource(s, s.Task("t1"), 0)
		if source.name != "web.alpha" || source.hostname != "alpha" {
			t.Errorf("got source %s on %s", source.name, source.hostname)
		}
	})
}

func TestLogsOfFormerTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, twoTasks()...)
		b.kept = map[string]*warrenv1.KeptService{
			"n1": {ServiceId: "web", ServiceName: "web"}, "n2": {ServiceId: "other", ServiceName: "other"}, "removed": {ServiceId: "web", ServiceName: "web"},
		}
		b.service(true)
		taps := b.streams(3)
		former := taps["web"]
		go taps["t1"].caughtUp("3 new")
		go taps["t2"].caughtUp()
		go func() {
			former.messages <- &warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Logs{Logs: &warrenv1.LogBatch{CaughtUp: true, Lines: []*warrenv1.LogLine{
				{TaskId: "t0", TaskName: "web.1", Line: []byte("old"), Time: &timestamppb.Timestamp{Seconds: 1}},
				{TaskId: "t1", TaskName: "web.1", Line: []byte("twice"), Time: &timestamppb.Timestamp{Seconds: 2}},
			}}}}
			former.end <- io.EOF
		}()
		b.expect("web.1:old", "web.1:new")
		b.ended(false)
		b.cancel()
		<-b.done
	})
}

func TestLogsOfRemovedService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, statetest.Cluster(), statetest.Node("n1"), statetest.Node("n2"))
		b.kept = map[string]*warrenv1.KeptService{"n1": {ServiceId: "s1", ServiceName: "web"}, "n2": {ServiceId: "s1", ServiceName: "web"}}
		b.unreachable["n2"] = true
		b.service(true)
		b.notice("node n2 cannot be reached", "is missing", harmless)
		go b.streams(1)["s1"].caughtUp("1 bye")
		b.expect(":bye")
		b.ended(true)
	})
}

func TestFollowLogsSendsNewLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, twoTasks()...)
		b.service(true)
		taps := b.streams(2)
		taps["t1"].caughtUp()
		taps["t1"].send("7 live")
		b.expect() // nothing before the backlog of t2 has arrived
		taps["t2"].caughtUp("2 b")
		b.expect("web.2:b", "web.1:live")
		taps["t2"].send("9 x")
		b.expect("web.2:x")
		taps["t1"].send("8 y")
		b.expect("web.1:y")
		b.ended(false)
		b.cancel()
		<-b.done
		<-taps["t1"].closed
		<-taps["t2"].closed
	})
}

func TestFollowLogsOfNewTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, statetest.Node("n1"), statetest.Replicated("web", 2), statetest.Replicated("other", 1))
		b.service(true)
		b.streams(0)
		statetest.Put(t, b.store, statetest.Task("t1", "web", 1, "n1", statetest.In(warrenv1.TaskState_TASK_STATE_PENDING)),
			statetest.Task("x", "other", 1, "n1"))
		b.streams(0)
		statetest.Put(t, b.store, statetest.Task("t1", "web", 1, "n1", statetest.In(warrenv1.TaskState_TASK_STATE_ASSIGNED)))
		first := b.streams(1)["t1"]
		statetest.Put(t, b.store, statetest.Task("t1", "web", 1, "n1"))
		b.streams(0)
		first.caughtUp("1 a")
		b.expect("web.1:a")
		first.end <- io.EOF
		b.ended(false)
		statetest.Remove(t, b.store, state.KeyOf(b.store.Snapshot().Service("web")))
		b.ended(true)
	})
}

func TestFollowLogsUntilTaskEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, twoTasks()...)
		b.read(&warrenv1.StreamLogsRequest{
			Target:    &warrenv1.StreamLogsRequest_Task{Task: "t1"},
			Selection: &warrenv1.LogSelection{Follow: true},
		})
		p := b.streams(1)["t1"]
		p.caughtUp("1 a")
		p.send("2 b")
		b.expect("web.1:a", "web.1:b")
		b.ended(false)
		p.end <- io.EOF
		b.ended(true)
	})
}

func TestFollowLogsUntilJobFinishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		job := func(state warrenv1.JobState) state.Object {
			return statetest.Job("report", 1, func(s *warrenv1.Service) { s.Job = &warrenv1.JobRun{Revision: 1, State: state} })
		}
		b := newFixture(t, statetest.Node("n1"), statetest.Node("n2"), job(warrenv1.JobState_JOB_STATE_RUNNING), statetest.Task("t1", "report", 1, "n1"))
		b.read(&warrenv1.StreamLogsRequest{
			Target:    &warrenv1.StreamLogsRequest_Service{Service: "report"},
			Selection: &warrenv1.LogSelection{Follow: true},
		})
		first := b.streams(1)["t1"]
		first.caughtUp("1 a")
		first.end <- io.EOF
		b.expect("report.1:a")
		b.ended(false) // the job repeats a failed task
		statetest.Put(t, b.store, statetest.Task("t2", "report", 1, "n2"))
		second := b.streams(1)["t2"]
		statetest.Put(t, b.store, job(warrenv1.JobState_JOB_STATE_COMPLETE))
		b.ended(false) // the last output has not arrived yet
		second.caughtUp("2 b")
		second.end <- io.EOF
		b.expect("report.1:b")
		b.ended(true)
	})
}

// After `job rerun`, a job has the result of its last run until the leader starts the new run.
func TestFollowLogsOfJobBeforeNewRunStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failed := func(run uint64) state.Object {
			return statetest.Job("report", 1, func(s *warrenv1.Service) {
				s.Revision, s.Job = 2, &warrenv1.JobRun{Revision: run, State: warrenv1.JobState_JOB_STATE_FAILED}
			})
		}
		b := newFixture(t, statetest.Node("n1"), failed(1))
		b.read(&warrenv1.StreamLogsRequest{
			Target:    &warrenv1.StreamLogsRequest_Service{Service: "report"},
			Selection: &warrenv1.LogSelection{Follow: true},
		})
		b.ended(false)
		statetest.Put(t, b.store, statetest.Task("t2", "report", 1, "n1"))
		output := b.streams(1)["t2"]
		output.caughtUp("1 again")
		output.end <- io.EOF
		b.expect("report.1:again")
		statetest.Put(t, b.store, failed(2))
		b.ended(true)
	})
}

// A task may end before it has a node, or its node may be lost for good.
func TestFollowLogsOfEndedTaskWithoutNode(t *testing.T) {
	follow := &warrenv1.StreamLogsRequest{Target: &warrenv1.StreamLogsRequest_Task{Task: "t1"}, Selection: &warrenv1.LogSelection{Follow: true}}
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, statetest.Task("t1", "web", 1, "", statetest.In(warrenv1.TaskState_TASK_STATE_PENDING)))
		b.read(follow)
		b.notice("no node yet", harmless)
		b.ended(false)
		statetest.Put(t, b.store, statetest.Task("t1", "web", 1, "", statetest.In(warrenv1.TaskState_TASK_STATE_SHUTDOWN)))
		b.ended(true)
	})
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, statetest.Node("n1"), statetest.Task("t1", "web", 1, "n1"))
		b.unreachable["n1"] = true
		b.read(follow)
		b.notice("n1", "when it is back", harmless)
		statetest.Put(t, b.store, statetest.Task("t1", "web", 1, "n1", statetest.In(warrenv1.TaskState_TASK_STATE_LOST)))
		b.ended(false)
		statetest.Put(t, b.store, statetest.Node("n1", func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN }))
		b.notice("incomplete", "n1", cutOff)
		b.ended(true)
	})
}

func TestFollowLogsWaitsUntilTaskHasNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, statetest.Node("n1"), statetest.Task("t1", "web", 1, "", statetest.In(warrenv1.TaskState_TASK_STATE_PENDING)))
		b.read(&warrenv1.StreamLogsRequest{
			Target:    &warrenv1.StreamLogsRequest_Task{Task: "t1"},
			Selection: &warrenv1.LogSelection{Follow: true},
		})
		b.notice("web.1", "no node yet", harmless)
		b.ended(false)
		statetest.Put(t, b.store, statetest.Task("t1", "web", 1, "n1"))
		p := b.streams(1)["t1"]
		p.caughtUp()
		p.end <- io.EOF
		b.ended(true)
	})
}

func TestLogNoticeAboutDiscardedOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		none := &warrenv1.LogOptions{Driver: warrenv1.LogDriver_LOG_DRIVER_NONE}
		quiet := statetest.Replicated("web", 1, func(s *warrenv1.Service) { s.Spec.Task.Log = none })
		b := newFixture(t, statetest.Node("n1"), quiet, statetest.Task("t1", "web", 1, "n1"))
		b.service(false)
		b.notice("the output of web is not stored", "service update web --log-driver local", harmless)
		b.streams(1)["t1"].caughtUp()
		b.ended(true)
	})
}

func TestLogNoticeAboutUnreachableNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, append(twoTasks(), statetest.Task("t3", "web", 3, "n2"))...)
		b.unreachable["n2"] = true
		b.service(false)
		b.notice("n2", "cannot be reached", "missing") // one notice for both tasks of n2
		b.streams(1)["t1"].caughtUp("1 a")
		b.expect("web.1:a")
		b.ended(true)
	})
}

func TestFollowLogsAfterNodeReconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, twoTasks()...)
		b.service(true)
		taps := b.streams(2)
		taps["t1"].caughtUp()
		taps["t2"].caughtUp("5 a")
		b.expect("web.2:a")
		b.unreachable["n2"] = true
		taps["t2"].end <- errors.New("reset")
		b.notice("n2", "when it is back", harmless)
		down := statetest.Node("n2", func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_UNKNOWN })
		statetest.Put(t, b.store, down)
		b.streams(0)
		b.unreachable["n2"] = false
		statetest.Put(t, b.store, statetest.Node("n2"))
		back := b.streams(1)["t2"]
		if got := back.selection.GetSince().AsTime(); !got.Equal(time.Unix(5, 1)) {
			t.Errorf("got a request for lines since %v", got)
		}
		back.send("6 b")
		b.expect("web.2:b")
		// The output of a task that was deleted meanwhile is not requested again.
		b.unreachable["n2"] = true
		back.end <- errors.New("reset")
		b.notice("n2")
		statetest.Remove(t, b.store, state.KeyOf(b.store.Snapshot().Task("t2")))
		b.unreachable["n2"] = false
		statetest.Put(t, b.store, down, statetest.Node("n2"))
		b.streams(0)
	})
}

func TestFollowLogsRetryLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, twoTasks()[:5]...)
		b.service(true)
		for range maxRetries {
			b.streams(1)["t1"].end <- errors.New("reset")
		}
		b.streams(0)
		b.notice("web.1", "incomplete", "reset", cutOff)
	})
}

func TestLogNoticeAboutIncompleteOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, twoTasks()[:5]...)
		b.service(false)
		p := b.streams(1)["t1"]
		p.send("1 a")
		b.expect("web.1:a")
		p.end <- errors.New("reset")
		b.notice("web.1", "incomplete", "reset", cutOff)
		b.ended(true)
	})
}

func TestLogNoticeAboutAgentError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, twoTasks()[:5]...)
		b.service(true)
		b.streams(1)["t1"].end <- &relay.AgentError{Reason: "no log file"}
		b.notice("web.1", "no log file", cutOff)
		b.streams(0)
	})
}

func TestLogsContinueWithoutSilentNode(t *testing.T) {
	for _, follow := range []bool{false, true} {
		t.Run(fmt.Sprint("follow=", follow), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newFixture(t, twoTasks()...)
				b.service(follow)
				taps := b.streams(2)
				taps["t1"].caughtUp("1 a")
				time.Sleep(maxSilence - 1)
				b.expect()
				time.Sleep(time.Nanosecond)
				synctest.Wait()
				if got := <-b.got; !strings.Contains(got, "web.2") || !strings.Contains(got, "nothing for 5s") {
					t.Errorf("got notice %q", got)
				}
				b.expect("web.1:a")
				b.ended(!follow)
				if follow {
					taps["t2"].send("0 late")
					b.expect("web.2:late")
				} else {
					<-taps["t2"].closed
				}
			})
		})
	}
}

func TestNodeSendsLogsOnlyWhileUserReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, twoTasks()...)
		b.got = make(chan string)
		b.service(true)
		taps := b.streams(2)
		taken := 0
		go func() {
			taps["t2"].caughtUp()
			for i := range 100 {
				taps["t1"].batch(i == 0, fmt.Sprint(i, " x"))
				taken++
			}
		}()
		synctest.Wait()
		// The node could send two batches: one waits for the user, and one is in the source.
		if taken > 2 {
			t.Errorf("got %d batches from the node, want at most 2", taken)
		}
		// The reader finds new tasks although the user does not read.
		statetest.Put(t, b.store, statetest.Task("t3", "web", 3, "n1"))
		b.streams(1)
		for range 100 {
			<-b.got
		}
	})
}

func TestLogsLimitedToThousandTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		objects := []state.Object{statetest.Node("n1"), statetest.Replicated("web", 1)}
		for i := range maxSources {
			objects = append(objects, statetest.Task(fmt.Sprintf("old%04d", i), "web", uint32(i+1), "n1", statetest.In(warrenv1.TaskState_TASK_STATE_FAILED)))
		}
		objects = append(objects, statetest.Task("wanted", "web", 9999, "n1"))
		b := newFixture(t, objects...)
		b.service(false)
		if taps := b.streams(maxSources); taps["wanted"] == nil {
			t.Error("the running task is not among the streams")
		}
		b.notice("more than 1000 tasks", cutOff)
		b.cancel()
		<-b.done
	})
}

func TestLogsOfUnknownServiceRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.service(false)
		<-b.done
		if connect.CodeOf(b.err) != connect.CodeNotFound {
			t.Errorf("got %v, want code not found", b.err)
		}
	})
}

func TestLongLogBatchSentInSeveralResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sizes []int
		r := newReader(state.NewStore(), nil, nil, target{}, &warrenv1.LogSelection{}, func(m *warrenv1.StreamLogsResponse) error {
			sizes = append(sizes, len(m.GetLines()))
			return nil
		})
		s := &source{delivered: make(chan struct{}, 1)}
		var lines []*warrenv1.LogLine
		for range 40 {
			lines = append(lines, &warrenv1.LogLine{Line: make([]byte, 16<<10)})
		}
		if err := r.sendLines(chunk{source: s, lines: lines}); err != nil || len(s.delivered) != 1 {
			t.Fatal(err)
		}
		if !slices.Equal(sizes, []int{16, 16, 8}) {
			t.Errorf("got responses with %v lines", sizes)
		}
	})
}

func TestLogMergeKeepsOrderAndAllLines(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := merge{waiting: map[*source]struct{}{}}
		feeds := map[*source][]*warrenv1.LogLine{}
		total := 0
		var order []*source
		for i := range rapid.IntRange(1, 5).Draw(t, "sources") {
			s := &source{index: i}
			seconds := rapid.SliceOfN(rapid.Int64Range(0, 20), 0, 12).Draw(t, "seconds")
			slices.Sort(seconds)
			for _, second := range seconds {
				feeds[s] = append(feeds[s], &warrenv1.LogLine{Time: &timestamppb.Timestamp{Seconds: second}})
			}
			total += len(seconds)
			order = append(order, s)
			m.add(s)
		}
		var got []*warrenv1.LogLine
		for !m.done() {
			lines, _ := m.next(rapid.IntRange(1, 1000).Draw(t, "limit"))
			got = append(got, lines...)
			for _, s := range order {
				if _, waits := m.waiting[s]; waits && rapid.Bool().Draw(t, "comes") {
					n := rapid.IntRange(0, len(feeds[s])).Draw(t, "lines")
					batch := feeds[s][:n]
					feeds[s] = feeds[s][n:]
					m.offer(s, batch, len(feeds[s]) == 0)
				}
			}
		}
		if len(got) != total || !slices.IsSortedFunc(got, func(a, b *warrenv1.LogLine) int {
			return a.GetTime().AsTime().Compare(b.GetTime().AsTime())
		}) {
			t.Fatalf("got %d of %d lines, in the order %v", len(got), total, got)
		}
	})
}
