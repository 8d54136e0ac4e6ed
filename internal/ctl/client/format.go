package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// unreportedFormat is the format of 0.3.0, the last version that names its format only in GetCluster.
const unreportedFormat = 3

// formatCheck keeps from the managers what the cluster's data format does not have. Managers that do not
// know a field cannot refuse it: they would answer with success, and act as if it were not set.
type formatCheck struct {
	cluster warrenv1connect.ClusterServiceClient
	manager warrenv1connect.ManagerServiceClient
	warn    func(string)
	// reached is a format that the cluster is known to have. Formats are never lowered.
	reached atomic.Uint32
	warned  sync.Map
}

// Supports reports whether the cluster's data format has everything in m. If the managers do not answer,
// the result is true, and the request with m reports the error.
func (c *Client) Supports(ctx context.Context, m proto.Message) bool {
	format, _, err := c.formats.ofCluster(ctx, m)
	return err != nil || len(lacking(m, format)) == 0
}

// lacking returns what must not be sent of m to managers with the given format.
func lacking(m proto.Message, format uint32) []dataformat.Use {
	return slices.DeleteFunc(dataformat.Newer(m, max(1, format)), dataformat.Use.Harmless)
}

// intercept is the interceptor that checks every request.
func (f *formatCheck) intercept(next connect.ClientFunc) connect.ClientFunc {
	return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
		ctx, cancel := context.WithCancel(ctx)
		stream, err := next(ctx, spec)
		if err != nil {
			cancel()
			return nil, err
		}
		lookUp := f.ofCluster
		if method, ok := spec.Schema.(protoreflect.MethodDescriptor); ok && accessOf(method).GetUninitialized() {
			lookUp = f.ofManager
		}
		return checkedCall{stream, cancel, func(m proto.Message) (proto.Message, error) {
			format, remedy, err := lookUp(ctx, m)
			if err != nil {
				return nil, err
			}
			return f.fit(m, format, remedy)
		}}, nil
	}
}

// fit returns the request that managers with the given format may receive, or refuses it.
func (f *formatCheck) fit(m proto.Message, format uint32, remedy string) (proto.Message, error) {
	uses := lacking(m, format)
	if len(uses) == 0 {
		return m, nil
	}
	for _, u := range uses {
		if u.Earlier == warrenv1.Earlier_EARLIER_REFUSED {
			return nil, fmt.Errorf("%s%s can be used when the whole cluster has been upgraded: %s", u.Owner, u.Name, remedy)
		}
	}
	m = proto.Clone(m)
	for _, u := range lacking(m, format) {
		u.LeaveOut()
		text := u.Owner + "continuing without " + u.Name + ", because the cluster is not upgraded completely"
		if _, again := f.warned.LoadOrStore(text, true); !again && f.warn != nil {
			f.warn(text)
		}
	}
	return m, nil
}

// ofCluster returns the cluster's format, or an earlier one that is enough for m. The remedy says what
// the next format waits for.
func (f *formatCheck) ofCluster(ctx context.Context, m proto.Message) (format uint32, remedy string, err error) {
	if format = f.reached.Load(); len(lacking(m, format)) == 0 {
		return format, "", nil
	}
	ctx, _ = connect.NewClientContext(ctx) // these calls must not share the headers of the checked one
	version, err := f.cluster.GetVersion(ctx, &warrenv1.GetVersionRequest{})
	// A manager that has just started does not know the user until it has received the state.
	unknownUser := connect.CodeOf(err) == connect.CodeUnauthenticated
	if err != nil && !unknownUser {
		return 0, "", err
	}
	f.reached.Store(version.GetFormat())
	if format = version.GetFormat(); len(lacking(m, format)) == 0 {
		return format, "", nil
	}
	// The manager is too old to name the format, or may lag behind the leader, which answers GetCluster.
	remedy = "upgrade all machines first (`warrenctl version`)"
	res, err := f.cluster.GetCluster(ctx, &warrenv1.GetClusterRequest{})
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		if unknownUser {
			return 0, "", errors.New("the manager has just started, and has not received the cluster's state yet: try again")
		}
		return max(format, unreportedFormat), remedy, nil // users of a stack exist since 0.3.0
	}
	if why := res.GetFormatsWaitFor(); len(why) > 0 {
		remedy = why[0]
	}
	return res.GetCluster().GetFormat(), remedy, err
}

// ofManager is ofCluster for the calls to a manager that has no cluster yet.
func (f *formatCheck) ofManager(ctx context.Context, m proto.Message) (format uint32, remedy string, err error) {
	if len(lacking(m, unreportedFormat)) == 0 {
		return unreportedFormat, "", nil
	}
	ctx, _ = connect.NewClientContext(ctx)
	res, err := f.manager.GetManager(ctx, &warrenv1.GetManagerRequest{})
	if res.GetState() == warrenv1.ManagerState_MANAGER_STATE_LOCKED {
		return math.MaxUint32, "", nil // the manager refuses the call itself
	}
	return max(res.GetFormat(), unreportedFormat), "upgrade the warren-manager on this machine first", err
}

// checkedCall is a call whose requests pass the function `fit`.
type checkedCall struct {
	connect.ClientStream
	cancel context.CancelFunc
	fit    func(proto.Message) (proto.Message, error)
}

// Send implements connect.ClientStream.
func (c checkedCall) Send(request any) error {
	m, err := c.fit(request.(proto.Message)) //nolint:forcetypeassert // all messages are
	if err != nil {
		c.cancel() // otherwise Close would send an empty request
		return err
	}
	return c.ClientStream.Send(m)
}

// Close implements connect.ClientStream.
func (c checkedCall) Close() error {
	defer c.cancel()
	return c.ClientStream.Close()
}
