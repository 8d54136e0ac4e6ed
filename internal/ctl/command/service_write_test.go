package command

import (
	"context"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/input/compose"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// clusterOfFormat answers like the leader of a cluster whose state has the given data format.
type clusterOfFormat struct {
	warrenv1connect.ClusterServiceClient
	format uint32
}

func (c clusterOfFormat) GetCluster(context.Context, *warrenv1.GetClusterRequest) (*warrenv1.GetClusterResponse, error) {
	return &warrenv1.GetClusterResponse{Cluster: &warrenv1.Cluster{Format: c.format}}, nil
}

// A leader of the first release ignores the address of a port.
func TestPublishingPortOnOneAddressNeedsUpgradedManagers(t *testing.T) {
	for _, c := range []struct {
		address string
		format  uint32
		refused bool
	}{
		{"127.0.0.1", 0, true},
		{"127.0.0.1", 1, true},
		{"127.0.0.1", 2, false},
		{"0.0.0.0", 1, false},
		{"", 1, false},
	} {
		s := &Session{Client: &client.Client{Cluster: clusterOfFormat{format: c.format}}}
		port := []*warrenv1.PortSpec{{Published: 5432, Target: 5432, Address: c.address}}
		for _, spec := range []*warrenv1.ServiceSpec{
			{Endpoint: &warrenv1.EndpointSpec{Ports: port}},
			{Task: &warrenv1.TaskSpec{HostPorts: port}},
		} {
			err := s.checkNewFields(t.Context(), spec)
			if c.refused != (err != nil) || c.refused && !strings.Contains(err.Error(), "upgrade all machines first") {
				t.Errorf("address %q, format %d: got error %v, want one: %t", c.address, c.format, err, c.refused)
			}
		}
	}
}

// A leader of the first release ignores routes.
func TestRouteNeedsUpgradedManagers(t *testing.T) {
	spec := &warrenv1.ServiceSpec{Routes: []*warrenv1.Route{{Host: "shop.test", Path: "/v1"}}}
	for format, refused := range map[uint32]bool{0: true, 1: true, 2: false} {
		s := &Session{Client: &client.Client{Cluster: clusterOfFormat{format: format}}}
		err := s.checkNewFields(t.Context(), spec)
		if refused != (err != nil) || refused && !strings.Contains(err.Error(), "shop.test/v1 cannot have a route yet") {
			t.Errorf("format %d: got error %v, want one: %t", format, err, refused)
		}
	}
}

// A leader of the first releases ignores --docker-socket, and agents of these releases mount the node's Docker.
func TestDockerSocketNeedsUpgradedManagers(t *testing.T) {
	spec := &warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{DockerSocket: warrenv1.DockerSocket_DOCKER_SOCKET_READ}}}
	for format, refused := range map[uint32]bool{1: true, 2: true, 3: false} {
		s := &Session{Client: &client.Client{Cluster: clusterOfFormat{format: format}}}
		if err := s.checkNewFields(t.Context(), spec); refused != (err != nil) || refused && !strings.Contains(err.Error(), "--docker-socket") {
			t.Errorf("format %d: got error %v, want one: %t", format, err, refused)
		}
		if !refused {
			continue
		}
		stack := &compose.Stack{Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{spec}}}
		if _, _, err := new(StackDeploy).send(t.Context(), s, stack); err == nil || !strings.Contains(err.Error(), "--docker-socket") {
			t.Errorf("format %d: a deploy got error %v", format, err)
		}
	}
}
