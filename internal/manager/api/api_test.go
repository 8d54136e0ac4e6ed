package api_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestListServicesAndNodesInPages(t *testing.T) {
	s := Serve(t, statetest.Replicated("b", 1), statetest.Replicated("a", 1), statetest.Replicated("a-1", 1),
		statetest.Node("n2"), statetest.Node("n1"), statetest.Node("n0", func(n *warrenv1.Node) { n.Facts.Hostname = "n1" }))
	var services, nodes []string
	for req := (&warrenv1.ListServicesRequest{PageSize: 1}); ; {
		res := Must(s, s.Services.ListServices, req)
		for _, e := range res.GetServices() {
			services = append(services, e.GetService().GetSpec().GetName())
		}
		if req.PageToken = res.GetNextPageToken(); req.PageToken == "" {
			break
		}
	}
	for req := (&warrenv1.ListNodesRequest{PageSize: 1}); ; {
		res := Must(s, s.Nodes.ListNodes, req)
		for _, e := range res.GetNodes() {
			nodes = append(nodes, e.GetNode().GetMeta().GetId())
		}
		if req.PageToken = res.GetNextPageToken(); req.PageToken == "" {
			break
		}
	}
	if !slices.Equal(services, []string{"a", "a-1", "b"}) || !slices.Equal(nodes, []string{"n0", "n1", "n2"}) {
		t.Errorf("services %v, nodes %v", services, nodes)
	}
	_, err := Call(s, s.Nodes.GetNode, &warrenv1.GetNodeRequest{Ref: "n9"})
	Refused(t, err, connect.CodeNotFound, "warrenctl node ls")
}

func TestAPICallsRefusedBeforeClusterExists(t *testing.T) {
	s := Serve(t)
	s.Member.Failure = refusal.ErrUninitialized
	_, err := Call(s, s.Services.ListServices, &warrenv1.ListServicesRequest{})
	Refused(t, err, connect.CodeFailedPrecondition, "does not belong to a cluster yet", "warrenctl cluster init")
	Must(s, s.Clusters.GetVersion, &warrenv1.GetVersionRequest{})
	Must(s, s.Clusters.InitCluster, &warrenv1.InitClusterRequest{})
	s.Member.Failure = consensus.ErrNotLeader
	_, err = Call(s, s.Services.ListServices, &warrenv1.ListServicesRequest{})
	Refused(t, err, connect.CodeUnavailable, "not the leader", "try again")
}

func TestAPIStreamsEndOnManagerShutdown(t *testing.T) {
	s := Serve(t, statetest.Replicated("web", 1))
	stream, err := rpctest.Read(s.Services.WatchService(t.Context(), &warrenv1.WatchServiceRequest{Ref: "web"}))
	if err != nil || !stream.Receive() {
		t.Fatal(err, stream.Err())
	}
	defer stream.Close()
	s.Close()
	if stream.Receive() {
		t.Fatal("one more message")
	}
	Refused(t, stream.Err(), connect.CodeUnavailable, "shutting down")
}

func TestWatchEventsFilteredByKindAndTime(t *testing.T) {
	s := Serve(t)
	event := func(index uint64, kind warrenv1.EventObject, at time.Duration) *warrenv1.Event {
		return &warrenv1.Event{Index: index, Object: kind, Time: timestamppb.New(statetest.Epoch.Add(at))}
	}
	s.Events.Append(event(1, warrenv1.EventObject_EVENT_OBJECT_NODE, 0), event(2, warrenv1.EventObject_EVENT_OBJECT_TASK, time.Second),
		event(3, warrenv1.EventObject_EVENT_OBJECT_NODE, time.Second))
	stream, err := rpctest.Read(s.Watch.WatchEvents(t.Context(), &warrenv1.WatchEventsRequest{
		Since: timestamppb.New(statetest.Epoch.Add(time.Second)), Objects: []warrenv1.EventObject{warrenv1.EventObject_EVENT_OBJECT_NODE},
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	var got []uint64
	for len(got) < 2 && stream.Receive() {
		for _, e := range stream.Msg().GetEvents() {
			got = append(got, e.GetIndex())
		}
		if len(got) == 1 {
			s.Events.Append(event(4, warrenv1.EventObject_EVENT_OBJECT_TASK, time.Minute), event(5, warrenv1.EventObject_EVENT_OBJECT_NODE, time.Minute))
		}
	}
	if !slices.Equal(got, []uint64{3, 5}) {
		t.Errorf("got %v, %v", got, stream.Err())
	}
}

func TestWatchEventsStopsAtEndTime(t *testing.T) {
	s := Serve(t)
	event := func(index uint64, name string, at time.Time) *warrenv1.Event {
		return &warrenv1.Event{Index: index, Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, ObjectId: name, ServiceId: name, ObjectName: name, Time: timestamppb.New(at)}
	}
	until := time.Now().Add(300 * time.Millisecond)
	s.Events.Append(event(1, "web", statetest.Epoch), event(2, "api", statetest.Epoch), event(3, "web", until))
	stream, err := rpctest.Read(s.Watch.WatchEvents(t.Context(), &warrenv1.WatchEventsRequest{
		Since: timestamppb.New(statetest.Epoch), Until: timestamppb.New(until), Services: []string{"web"},
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	var got []uint64
	for stream.Receive() {
		msg := stream.Msg()
		for _, e := range msg.GetEvents() {
			got = append(got, e.GetIndex())
		}
	}
	if !slices.Equal(got, []uint64{1}) || stream.Err() != nil || time.Now().Before(until) {
		t.Errorf("got %v, %v", got, stream.Err())
	}
	none, err := s.Watch.WatchEvents(t.Context(), &warrenv1.WatchEventsRequest{By: []string{""}})
	if err != nil {
		t.Fatal(err)
	}
	defer none.Close()
	var failed error
	for _, err := range rpc.Messages(none) {
		if failed = err; failed != nil {
			break
		}
	}
	Refused(t, failed, connect.CodeInvalidArgument)
}

func TestAPIRefusesUnknownJSONField(t *testing.T) {
	s := Serve(t)
	res, err := s.HTTP.Client().Post(s.URL+"/warren.v1.ServiceService/ListServices", "application/json", strings.NewReader(`{"pageSiz": 3}`))
	if err != nil {
		t.Fatal(err)
	}
	res.Body.Close()
	if res.StatusCode != http.StatusBadRequest {
		t.Errorf("status %d", res.StatusCode)
	}
}

func TestAPIRefusesTooLargeRequest(t *testing.T) {
	s := Serve(t)
	_, err := Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web", func(s *warrenv1.ServiceSpec) {
		s.Task.Container.Args = slices.Repeat([]string{strings.Repeat("x", 100_000)}, 50)
	})})
	Refused(t, err, connect.CodeResourceExhausted)
}
