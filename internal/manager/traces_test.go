package manager_test

import (
	"context"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/daemon/tracing"
	"github.com/cuemby/warren/internal/daemon/tracing/tracetest"
	"github.com/cuemby/warren/internal/manager"
	"github.com/cuemby/warren/internal/model/traceparent"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// parent is the trace and the span of a caller, in the format of the HTTP header "traceparent".
const parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

// createTraced creates a service as part of a trace and waits until the scheduler has handled its
// tasks.
func createTraced(t *testing.T, r *running, name string) (*warrenv1.Service, *warrenv1.Task) {
	t.Helper()
	ctx, info := connect.NewClientContext(t.Context())
	info.RequestHeader().Set(traceparent.Header, parent)
	created, err := r.services.CreateService(ctx, create(name, 1))
	if err != nil {
		t.Fatal(err)
	}
	watch, err := r.services.WatchService(t.Context(), &warrenv1.WatchServiceRequest{Ref: name})
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Close()
	var failed error
	for _, err := range rpc.Messages(watch) {
		if failed = err; failed != nil {
			break
		}
		tasks, err := r.tasks.ListTasks(t.Context(), &warrenv1.ListTasksRequest{Service: name})
		if err != nil {
			t.Fatal(err)
		}
		if entries := tasks.GetTasks(); len(entries) > 0 && entries[0].GetTask().GetStatus().GetMessage() != "" {
			return created.GetService(), entries[0].GetTask()
		}
	}
	t.Fatal(failed)
	return nil, nil
}

func TestCallTraceIncludesControlLoops(t *testing.T) {
	receiver := tracetest.NewReceiver()
	server := httptest.NewServer(receiver)
	defer server.Close()
	r := start(t, t.TempDir(), func(o *manager.Options) {
		o.Tracing = tracing.Options{Endpoint: server.URL, Sample: 0, Service: "warren-manager", Host: "m1"}
	})
	r.init(t)
	service, task := createTraced(t, r, "web")
	if task.GetTrace() == "" || task.GetTrace() != service.GetTrace() || traceparent.ID(task.GetTrace()) != traceparent.ID(parent) {
		t.Errorf("service %q, task %q", service.GetTrace(), task.GetTrace())
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	wanted := []string{"\n  ServiceService/CreateService (", "\n    write of api (", "\n    write of replicas (", "\n    write of scheduler ("}
	spans, _ := receiver.Await(ctx, func(spans []tracetest.Span) bool {
		told := tracetest.Tell(spans)
		return !slices.ContainsFunc(wanted, func(want string) bool { return !strings.Contains(told, want) })
	})
	for _, want := range wanted {
		if told := tracetest.Tell(spans); !strings.Contains(told, want) {
			t.Errorf("%q is not told:\n%s", want, told)
		}
	}
	// This call has no trace. The service must therefore not keep the trace of the call that
	// created it.
	scaled, err := r.services.ScaleService(t.Context(), &warrenv1.ScaleServiceRequest{Ref: "web", Replicas: 2})
	if err != nil || scaled.GetService().GetTrace() != "" {
		t.Errorf("%v, %v", scaled, err)
	}
	for _, s := range receiver.Spans() {
		if s.Trace != traceparent.ID(parent) {
			t.Errorf("a trace that nobody wanted: %+v", s)
		}
	}
}

func TestCallTraceIgnoredWithoutTracing(t *testing.T) {
	r := start(t, t.TempDir())
	r.init(t)
	if service, task := createTraced(t, r, "web"); service.GetTrace() != "" || task.GetTrace() != "" {
		t.Errorf("service %q, task %q", service.GetTrace(), task.GetTrace())
	}
}
