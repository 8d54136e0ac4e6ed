package specs_test

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestServiceWithoutNetworksUsesDefaultNetwork(t *testing.T) {
	on := func(mode warrenv1.NetworkMode, networks ...string) *warrenv1.ServiceSpec {
		s := &warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{Network: mode}}
		for _, n := range networks {
			s.Networks = append(s.Networks, &warrenv1.NetworkAttachment{Network: n})
		}
		return s
	}
	for _, c := range []struct {
		name    string
		service *warrenv1.ServiceSpec
		want    []string
	}{
		{"no spec", nil, []string{"default"}},
		{"no network", on(warrenv1.NetworkMode_NETWORK_MODE_OVERLAY), []string{"default"}},
		{"two networks", on(warrenv1.NetworkMode_NETWORK_MODE_UNSPECIFIED, "shop", "back"), []string{"shop", "back"}},
		{"host network", on(warrenv1.NetworkMode_NETWORK_MODE_HOST, "shop"), nil},
		{"none", on(warrenv1.NetworkMode_NETWORK_MODE_NONE), nil},
	} {
		if got := slices.Collect(specs.Networks(c.service)); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestPortWithoutProtocolIsTCP(t *testing.T) {
	if got := specs.NewPort(warrenv1.Protocol_PROTOCOL_UNSPECIFIED, 80); got != specs.NewPort(warrenv1.Protocol_PROTOCOL_TCP, 80) || got.String() != "80/tcp" {
		t.Errorf("an unspecified protocol is %v, want 80/tcp", got)
	}
	if got := specs.NewPort(warrenv1.Protocol_PROTOCOL_UDP, 53).String(); got != "53/udp" {
		t.Errorf("got %s, want 53/udp", got)
	}
}

func TestUnsetDurationReturnsDefault(t *testing.T) {
	if got := specs.Duration(nil, time.Second); got != time.Second {
		t.Errorf("unset: %v, want the fallback", got)
	}
	if got := specs.Duration(durationpb.New(0), time.Second); got != 0 {
		t.Errorf("set to zero: %v, want 0", got)
	}
}
