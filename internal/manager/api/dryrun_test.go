package api_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func dryRun(t *testing.T, c warrenv1connect.ExplainServiceClient, procedure string, request, response proto.Message) (events []string, err error) {
	t.Helper()
	encoded, err := proto.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	res, err := c.DryRun(t.Context(), &warrenv1.DryRunRequest{Procedure: procedure, Request: encoded})
	if err != nil {
		return nil, err
	}
	if err := proto.Unmarshal(res.GetResponse(), response); err != nil {
		t.Fatal(err)
	}
	for _, e := range res.GetEvents() {
		events = append(events, e.GetObjectName()+" "+e.GetAction())
	}
	return events, nil
}

func TestDryRunShowsChangesAndWritesNothing(t *testing.T) {
	r := ServeTLS(t, statetest.Node("n1"), statetest.Replicated("web", 1))
	before := r.Store.Snapshot().Index()
	explain := warrenv1connect.NewExplainServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))

	var scaled warrenv1.ScaleServiceResponse
	events, err := dryRun(t, explain, warrenv1connect.ServiceServiceScaleServiceProcedure, &warrenv1.ScaleServiceRequest{Ref: "web", Replicas: 3}, &scaled)
	if err != nil || strings.Join(events, ", ") != "web scaled" || scaled.GetService().GetSpec().GetReplicated().GetReplicas() != 3 {
		t.Errorf("got %q, %v, %v", events, &scaled, err)
	}
	var deleted warrenv1.DeleteServiceResponse
	events, err = dryRun(t, explain, warrenv1connect.ServiceServiceDeleteServiceProcedure, &warrenv1.DeleteServiceRequest{Ref: "web"}, &deleted)
	if err != nil || len(events) != 1 || !deleted.GetService().GetRemoving() {
		t.Errorf("got %q, %v, %v", events, &deleted, err)
	}
	if now := r.Store.Snapshot().Index(); now != before {
		t.Errorf("the state has changed from version %d to %d", before, now)
	}
}

func TestDryRunReturnsErrorOfRequest(t *testing.T) {
	r := ServeTLS(t, statetest.Node("n1"), statetest.Replicated("web", 1))
	explain := warrenv1connect.NewExplainServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	none := &warrenv1.DeleteServiceResponse{}
	_, err := dryRun(t, explain, warrenv1connect.ServiceServiceDeleteServiceProcedure, &warrenv1.DeleteServiceRequest{Ref: "shop"}, none)
	Refused(t, err, connect.CodeNotFound, "shop")
	_, err = dryRun(t, explain, warrenv1connect.ServiceServiceDeleteServiceProcedure, &warrenv1.DeleteServiceRequest{}, none)
	Refused(t, err, connect.CodeInvalidArgument, "ref: must not be empty")
	_, err = dryRun(t, explain, warrenv1connect.UserServiceCreateUserProcedure, &warrenv1.CreateUserRequest{}, none)
	Refused(t, err, connect.CodeFailedPrecondition, "UserService/CreateUser has no dry run")

	// Streams change files on nodes.
	for _, stream := range []string{warrenv1connect.VolumeServiceRestoreVolumeProcedure, warrenv1connect.VolumeServiceMoveVolumeProcedure} {
		_, err = dryRun(t, explain, stream, &warrenv1.MoveVolumeRequest{Name: "data", To: "n1"}, none)
		Refused(t, err, connect.CodeFailedPrecondition, "has no dry run")
	}

	vera := warrenv1connect.NewExplainServiceClient(rpc.NewClient(r.OverTLS(r.User(warrenv1.Role_ROLE_VIEWER, "vera")), r.URL()))
	_, err = dryRun(t, vera, warrenv1connect.ServiceServiceDeleteServiceProcedure, &warrenv1.DeleteServiceRequest{Ref: "web"}, none)
	Refused(t, err, connect.CodePermissionDenied, `may not run "warrenctl service rm"`)
}
