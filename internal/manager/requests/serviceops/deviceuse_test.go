package serviceops_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestShortDeviceNameReplacedByFullName(t *testing.T) {
	has := func(kinds ...string) func(*warrenv1.Node) {
		return func(n *warrenv1.Node) {
			n.Facts.Resources = &warrenv1.Resources{Devices: map[string]int64{}}
			for _, kind := range kinds {
				n.Facts.Resources.Devices[kind] = 4
			}
		}
	}
	s := Serve(t, statetest.Node("n1", has("nvidia.com/gpu", "intel.com/fpga")), statetest.Node("n2", has("nvidia.com/gpu", "amd.com/fpga")))
	reserve := func(devices map[string]int64) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) { s.Task.Reservations = &warrenv1.Resources{Devices: devices} }
	}
	for i, c := range []struct {
		devices, want map[string]int64
		err           string
	}{
		{map[string]int64{"GPU": 2}, map[string]int64{"nvidia.com/gpu": 2}, ""},
		{map[string]int64{"gpu": -1, "a.b/c": 1}, map[string]int64{"nvidia.com/gpu": -1, "a.b/c": 1}, ""},
		{map[string]int64{"fpga": 1}, nil, "the nodes have several kinds of fpga: write one of amd.com/fpga, intel.com/fpga"},
		{map[string]int64{"tpu": 1}, nil, "no node has a device of the kind tpu: if one will have it, write the full name"},
		{map[string]int64{"gpu": 1, "nvidia.com/gpu": 1}, nil, "gpu is the short name of nvidia.com/gpu, which is also reserved"},
		{map[string]int64{"nvidia.com/gpu": 0}, nil, "nvidia.com/gpu=0 reserves nothing"},
	} {
		service, err := s.Create(fmt.Sprint("web", i), reserve(c.devices))
		if c.err != "" {
			Refused(t, err, connect.CodeInvalidArgument, c.err, "spec.task.reservations.devices")
			continue
		}
		if err != nil {
			t.Fatalf("%v: %v", c.devices, err)
		}
		if got := service.GetSpec().GetTask().GetReservations().GetDevices(); !maps.Equal(got, c.want) {
			t.Errorf("%v: got %v, want %v", c.devices, got, c.want)
		}
	}
	_, err := s.Create("web", func(s *warrenv1.ServiceSpec) {
		s.Task.Limits = &warrenv1.Resources{Devices: map[string]int64{"nvidia.com/gpu": 1}}
	})
	if err == nil || !strings.Contains(err.Error(), "devices can be reserved, but not limited") {
		t.Errorf("got error %v", err)
	}
}
