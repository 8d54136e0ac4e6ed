package history

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/transport/forward"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	callTimeout = 8 * time.Second
	askAgain    = 10 * time.Millisecond
	thinkAtMost = 200 * time.Millisecond // the longest pause between two requests of Work
)

// User is a simulated user who sends one request after the other to the managers.
type User struct {
	ID      int
	History *History
	Random  *rand.Rand
	// Manager chooses the manager for a request, and returns the client for this manager's API. The
	// client is nil if nothing listens at the manager's address. The returned context ends when the
	// manager is known to have died, so that the user does not wait for its answer.
	Manager func(*rand.Rand) (warrenv1connect.ServiceServiceClient, context.Context)
	// Value returns a new value for a write. No other write may use the same value for a service
	// with this name.
	Value func() Value

	read map[string]*warrenv1.Service // the services as last read, by name
}

// Work sends random requests until the channel `stop` is closed. For each request, the function
// `name` chooses the service.
func (u *User) Work(stop <-chan struct{}, name func(*rand.Rand) string) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(u.Random.Int64N(int64(thinkAtMost)))):
		}
		name := name(u.Random)
		switch u.Random.IntN(12) {
		case 0, 1:
			u.Create(name)
		case 2, 3, 4:
			u.Update(name)
		case 5, 6:
			u.Scale(name)
		case 7:
			u.Delete(name)
		default:
			u.Get(name)
		}
	}
}

// Create requests a new service.
func (u *User) Create(name string) Verdict {
	want := u.Value()
	r, v := ask(u, Request{Kind: Create, Name: name, Want: want}, func(ctx context.Context, m warrenv1connect.ServiceServiceClient) (*warrenv1.CreateServiceResponse, error) {
		return m.CreateService(ctx, &warrenv1.CreateServiceRequest{Spec: spec(name, want)})
	})
	if r != nil {
		u.keep(name, r.GetService())
	}
	return v
}

// Update requests a change of a service. The request names the version that the user has read last,
// so it fails if the service has changed since then. If the user has not read the service yet,
// Update only reads it.
func (u *User) Update(name string) Verdict {
	read := u.read[name]
	if read == nil {
		return u.Get(name)
	}
	want := u.Value()
	_, v := ask(u, Request{Kind: Update, Name: name, Read: valueOf(read), Want: want}, func(ctx context.Context, m warrenv1connect.ServiceServiceClient) (*warrenv1.UpdateServiceResponse, error) {
		return m.UpdateService(ctx, &warrenv1.UpdateServiceRequest{Ref: name, Version: read.GetMeta().GetVersion(), Spec: spec(name, want)})
	})
	if v != Unknown {
		delete(u.read, name)
	}
	return v
}

// Scale requests another number of replicas.
func (u *User) Scale(name string) Verdict {
	want := u.Value()
	_, v := ask(u, Request{Kind: Scale, Name: name, Want: want}, func(ctx context.Context, m warrenv1connect.ServiceServiceClient) (*warrenv1.ScaleServiceResponse, error) {
		return m.ScaleService(ctx, &warrenv1.ScaleServiceRequest{Ref: name, Replicas: uint32(want.Replicas)})
	})
	return v
}

// Delete requests the removal of a service.
func (u *User) Delete(name string) Verdict {
	_, v := ask(u, Request{Kind: Delete, Name: name}, func(ctx context.Context, m warrenv1connect.ServiceServiceClient) (*warrenv1.DeleteServiceResponse, error) {
		return m.DeleteService(ctx, &warrenv1.DeleteServiceRequest{Ref: name})
	})
	return v
}

// Get reads a service.
func (u *User) Get(name string) Verdict {
	r, v := ask(u, Request{Kind: Get, Name: name}, func(ctx context.Context, m warrenv1connect.ServiceServiceClient) (*warrenv1.GetServiceResponse, error) {
		return m.GetService(ctx, &warrenv1.GetServiceRequest{Ref: name})
	})
	if r != nil {
		u.keep(name, r.GetEntry().GetService())
	}
	return v
}

func (u *User) keep(name string, s *warrenv1.Service) {
	if u.read == nil {
		u.read = map[string]*warrenv1.Service{}
	}
	u.read[name] = s
}

func spec(name string, v Value) *warrenv1.ServiceSpec {
	return &warrenv1.ServiceSpec{
		Name: name, Labels: map[string]string{"value": strconv.Itoa(v.Label)},
		Mode: &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{Replicas: uint32(v.Replicas)}},
		Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "image"}},
	}
}

func valueOf(s *warrenv1.Service) Value {
	label, _ := strconv.Atoi(s.GetSpec().GetLabels()["value"])
	return Value{label, int(s.GetSpec().GetReplicated().GetReplicas())}
}

// ask sends a request to one manager after the other until a manager answers it, and records the
// answer in the history. If a manager reports that the request had no effect, ask sends the request
// to the next manager. If a write may have had an effect, ask does not send it again, and records
// an unknown outcome.
func ask[R any](u *User, q Request, call func(context.Context, warrenv1connect.ServiceServiceClient) (*R, error)) (*R, Verdict) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	began := u.History.Begin()
	for ; ctx.Err() == nil; pause(ctx) {
		manager, alive := u.Manager(u.Random)
		if manager == nil {
			continue
		}
		within, release := merge(ctx, alive)
		within, info := connect.NewClientContext(within)
		res, err := call(within, manager)
		release()
		switch said, verdict := judge(info.ResponseHeader(), err); said {
		case nothing:
			continue
		case lost:
			if q.Kind == Get {
				continue
			}
			u.History.End(u.ID, q, began, Reply{Verdict: Unknown})
			return nil, Unknown
		case nonsense:
			u.History.surprise(u.ID, q, err)
			return nil, Unknown
		case answer:
			r := Reply{Verdict: verdict}
			if err != nil {
				u.History.End(u.ID, q, began, r)
				return nil, verdict
			}
			if got, ok := any(res).(*warrenv1.GetServiceResponse); ok {
				r.Seen, r.Removing = valueOf(got.GetEntry().GetService()), got.GetEntry().GetService().GetRemoving()
			}
			u.History.End(u.ID, q, began, r)
			return res, verdict
		}
	}
	return nil, Unknown // the request had no effect
}

// merge returns a context that ends when ctx or other ends.
func merge(ctx, other context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(other, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

func pause(ctx context.Context) {
	select {
	case <-time.After(askAgain):
	case <-ctx.Done():
	}
}

// said describes what a user can conclude from a response: whether it is an answer, whether the
// request had no effect, or whether the outcome is unknown.
type said int

const (
	answer   said = iota
	nothing       // the request had no effect, or the answer shows only an old state
	lost          // the outcome is unknown
	nonsense      // no fault explains this answer
)

// judge decides what a user can conclude from a response. If the response is an answer, judge also
// returns the outcome.
func judge(header *connect.Header, err error) (said, Verdict) {
	if err == nil {
		return current(header), Done
	}
	told := new(connect.Error)
	if !errors.As(err, &told) {
		return nonsense, Unknown
	}
	if !rpc.IsRemote(err) { // the error does not come from a manager
		if dial := new(net.OpError); errors.As(err, &dial) && dial.Op == "dial" {
			return nothing, Unknown
		}
		return lost, Unknown
	}
	if header.Get(forward.UnexecutedHeader) != "" {
		return nothing, Unknown
	}
	switch told.Code() {
	case connect.CodeAlreadyExists:
		return answer, Taken
	case connect.CodeNotFound:
		return current(header), Missing
	case connect.CodeFailedPrecondition:
		return answer, Removing
	case connect.CodeAborted:
		return answer, Changed
	case connect.CodeUnavailable, connect.CodeCanceled, connect.CodeDeadlineExceeded:
		return lost, Unknown
	}
	return nonsense, Unknown
}

// current returns the constant `answer` if a response shows the current state. If the response is
// marked as stale, it returns the constant `nothing`, so that the user asks another manager.
func current(header *connect.Header) said {
	if header.Get(forward.StaleHeader) != "" {
		return nothing
	}
	return answer
}
