package api_test

import (
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// twoStacks serves the stacks bank and shop to an operator of shop. Their node is down, and bank also uses
// the network, the secret and the volume of shop.
func twoStacks(t *testing.T) *Server {
	objects := []state.Object{
		statetest.Node("n1", func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN }),
		&warrenv1.FloatingAddress{Meta: &warrenv1.Meta{Id: "192.0.2.1"}},
		&warrenv1.VolumeCopy{
			Meta: &warrenv1.Meta{Id: "shop_v/n1"}, VolumeId: "shop_v", VolumeName: "shop_data", NodeId: "n1", Stored: true,
			Slots: []string{"bank_db.1", "shop_db.1"},
		},
	}
	usesShop := func(s *warrenv1.Service) {
		s.Spec.Networks = []*warrenv1.NetworkAttachment{{Network: "shop_net"}}
		s.Spec.Task.Container.Secrets = []*warrenv1.SecretUse{{Kind: ASecret, Name: "shop_key"}}
		s.Spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "shop_data", Target: "/data"}}
	}
	for _, stack := range []string{"bank", "shop"} {
		own, at := map[string]string{specs.StackLabel: stack}, timestamppb.New(statetest.Epoch)
		meta := func(suffix string) *warrenv1.Meta { return &warrenv1.Meta{Id: stack + suffix} }
		objects = append(objects, &warrenv1.Stack{Meta: meta("")},
			statetest.Replicated(stack+"_db", 1, InStack(stack), usesShop), statetest.Task(stack+"_t", stack+"_db", 1, "n1"),
			&warrenv1.Network{Meta: meta("_net"), Spec: &warrenv1.NetworkSpec{Name: stack + "_net", Labels: own}},
			&warrenv1.Volume{Meta: meta("_v"), Spec: &warrenv1.VolumeSpec{Name: stack + "_data", Labels: own}},
			&warrenv1.Secret{
				Meta: &warrenv1.Meta{Id: specs.SecretID(ASecret, stack+"_key")},
				Spec: &warrenv1.SecretSpec{Kind: ASecret, Name: stack + "_key", Labels: own},
			},
			&warrenv1.Schedule{
				Meta: meta("_report"), Spec: &warrenv1.ScheduleSpec{Name: stack + "_report", Cron: "@daily", Labels: own},
				Runs: []*warrenv1.ScheduleRun{{Number: 1, State: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED, StartedAt: at, EndedAt: at}},
			})
	}
	s := Serve(t, objects...)
	s.AsStackUser(StackOperator)
	return s
}

// A page token contains the name of the last object on its page.
func TestStackUserGetsNoPageTokensOfOtherStacks(t *testing.T) {
	s := twoStacks(t)
	for list, page := range map[string]interface{ GetNextPageToken() string }{
		"stacks":    Must(s, s.Stacks.ListStacks, &warrenv1.ListStacksRequest{PageSize: 1}),
		"services":  Must(s, s.Services.ListServices, &warrenv1.ListServicesRequest{PageSize: 1}),
		"tasks":     Must(s, s.Tasks.ListTasks, &warrenv1.ListTasksRequest{PageSize: 1}),
		"schedules": Must(s, s.Schedules.ListSchedules, &warrenv1.ListSchedulesRequest{PageSize: 1}),
		"secrets":   Must(s, s.Secrets.ListSecrets, &warrenv1.ListSecretsRequest{PageSize: 1, Kind: ASecret}),
		"networks":  Must(s, s.Networks.ListNetworks, &warrenv1.ListNetworksRequest{PageSize: 1}),
		"volumes":   Must(s, s.Volumes.ListVolumes, &warrenv1.ListVolumesRequest{PageSize: 1}),
	} {
		if page.GetNextPageToken() != "" {
			t.Errorf("%s: the only object of shop is not on the first page: %v", list, page)
		}
	}
}

func TestStackUserCountsOnlyOwnServices(t *testing.T) {
	s := twoStacks(t)
	volume := Must(s, s.Volumes.ListVolumes, &warrenv1.ListVolumesRequest{}).GetVolumes()[0]
	for what, count := range map[string]uint32{
		"network":         Must(s, s.Networks.ListNetworks, &warrenv1.ListNetworksRequest{}).GetNetworks()[0].GetServiceCount(),
		"secret":          Must(s, s.Secrets.ListSecrets, &warrenv1.ListSecretsRequest{Kind: ASecret}).GetSecrets()[0].GetServiceCount(),
		"volume":          uint32(len(volume.GetServices())),
		"copy":            uint32(len(volume.GetCopies()[0].GetCopy().GetSlots())),
		"volume's outage": volume.GetCondition().GetAffectedCount(),
	} {
		if count != 1 {
			t.Errorf("the %s has %d services, want only shop_db", what, count)
		}
	}
	if slots := s.Store.Snapshot().VolumeCopy("shop_v", "n1").GetSlots(); len(slots) != 2 || slots[0] != "bank_db.1" {
		t.Errorf("the answer has changed the state: %v", slots)
	}
}

func TestStackUserSeesOnlyOwnAlerts(t *testing.T) {
	s := twoStacks(t)
	alerts := warrenv1connect.NewAlertServiceClient(rpc.NewClient(s.HTTP.Client(), s.URL))
	var names []string
	for _, a := range Must(s, alerts.ListAlerts, &warrenv1.ListAlertsRequest{}).GetAlerts() {
		if names = append(names, a.GetObjectName()); !strings.HasPrefix(a.GetObjectName(), "shop_") || strings.Contains(a.String(), "bank") {
			t.Errorf("got %v", a)
		}
	}
	if !slices.Contains(names, "shop_report") {
		t.Errorf("got alerts about %v", names)
	}
}

func TestWhyHidesWhetherObjectOfOtherStackExists(t *testing.T) {
	s := twoStacks(t)
	for _, ref := range []string{"missing", "bank", "bank_db", "bank_db.1", "bank_data", "bank_report", "192.0.2.1"} {
		_, err := Call(s, s.Explain.Explain, &warrenv1.ExplainRequest{Ref: ref})
		Refused(t, err, connect.CodePermissionDenied, "and not service "+ref+": no service there has this name")
	}
}
