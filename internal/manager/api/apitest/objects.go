package apitest

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Spec returns the spec of a service with two replicas.
func Spec(name string, edits ...func(*warrenv1.ServiceSpec)) *warrenv1.ServiceSpec {
	spec := &warrenv1.ServiceSpec{
		Name: name,
		Mode: &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{Replicas: 2}},
		Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "nginx:1.27"}},
	}
	for _, edit := range edits {
		edit(spec)
	}
	return spec
}

// AsJob turns a service into a job of two tasks.
func AsJob(s *warrenv1.ServiceSpec) {
	s.Mode = &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: 2}}
}

// Network returns a network whose id is its name.
func Network(name string) *warrenv1.Network {
	return &warrenv1.Network{Meta: &warrenv1.Meta{Id: name}, Spec: &warrenv1.NetworkSpec{Name: name}}
}

// OnNetworks returns a function that connects a service to the given networks.
func OnNetworks(networks ...string) func(*warrenv1.ServiceSpec) {
	return func(s *warrenv1.ServiceSpec) {
		for _, n := range networks {
			s.Networks = append(s.Networks, &warrenv1.NetworkAttachment{Network: n})
		}
	}
}

// Ingress returns a function that adds a port to a service's spec. The service publishes this port
// on every node. If `published` is 0, Warren chooses the published port.
func Ingress(published, target uint32) func(*warrenv1.ServiceSpec) {
	return func(s *warrenv1.ServiceSpec) {
		if s.Endpoint == nil {
			s.Endpoint = &warrenv1.EndpointSpec{}
		}
		s.Endpoint.Ports = append(s.Endpoint.Ports, &warrenv1.PortSpec{Published: published, Target: target})
	}
}

// Addresses returns a function that sets the address of each port that a service publishes.
func Addresses(all ...string) func(*warrenv1.ServiceSpec) {
	return func(s *warrenv1.ServiceSpec) {
		for i, p := range append(s.GetEndpoint().GetPorts(), s.GetTask().GetHostPorts()...) {
			p.Address = all[i]
		}
	}
}

// NodeWithSubnet returns a node with the subnet 10.208.NUMBER.0/24. The id must look like the id of
// a real node, because the API checks the ids of agents.
func NodeWithSubnet(id, hostname string, number int) *warrenv1.Node {
	return statetest.Node(id, func(n *warrenv1.Node) {
		n.Facts.Hostname = hostname
		n.Network = &warrenv1.NodeNetwork{Subnet: fmt.Sprintf("10.208.%d.0/24", number)}
	})
}

// Olga is the user in whose name Server.As makes calls.
var Olga = &warrenv1.User{Meta: &warrenv1.Meta{Id: "olga"}, Role: warrenv1.Role_ROLE_OPERATOR}

const (
	OperatorRole = warrenv1.Role_ROLE_OPERATOR
	AdminRole    = warrenv1.Role_ROLE_ADMIN
)

// BackupTo returns a backup to /backups whose passphrase is in the named secret.
func BackupTo(passphrase string) *warrenv1.ScheduledBackup {
	return &warrenv1.ScheduledBackup{To: "/backups", PassphraseSecret: passphrase}
}

// VolumeBackup returns the spec of a schedule that backs up the volume data.
func VolumeBackup(passphrase string) *warrenv1.ScheduleSpec {
	return Nightly(func(s *warrenv1.ScheduleSpec) {
		s.Name, s.Action = "backup-data", &warrenv1.ScheduleSpec_VolumeBackup{VolumeBackup: &warrenv1.ScheduledVolumeBackup{Volume: "data", Backup: BackupTo(passphrase)}}
	})
}

// Nightly returns the spec of a schedule that starts a job at 3:00 every day.
func Nightly(edits ...func(*warrenv1.ScheduleSpec)) *warrenv1.ScheduleSpec {
	job := Spec("", func(s *warrenv1.ServiceSpec) {
		s.Mode = &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: 1}}
	})
	schedule := &warrenv1.ScheduleSpec{Name: "nightly", Cron: "0 3 * * *", Action: &warrenv1.ScheduleSpec_Job{Job: job}}
	for _, edit := range edits {
		edit(schedule)
	}
	return schedule
}

const (
	ASecret = warrenv1.SecretKind_SECRET_KIND_SECRET
	AConfig = warrenv1.SecretKind_SECRET_KIND_CONFIG
)

// Using returns a function that sets the secrets of a service.
func Using(uses ...*warrenv1.SecretUse) func(*warrenv1.ServiceSpec) {
	return func(s *warrenv1.ServiceSpec) { s.Task.Container.Secrets = uses }
}

// StackOf returns a request that deploys these services, their network shop_default, the volume
// shop_data and the secret shop_key.
func StackOf(key string, services ...*warrenv1.ServiceSpec) *warrenv1.DeployStackRequest {
	for _, s := range services {
		s.Networks = []*warrenv1.NetworkAttachment{{Network: "shop_default", Aliases: []string{strings.TrimPrefix(s.GetName(), "shop_")}}}
	}
	return &warrenv1.DeployStackRequest{Name: "shop", Spec: &warrenv1.StackSpec{
		Services: services,
		Networks: []*warrenv1.NetworkSpec{{Name: "shop_default"}},
		Volumes:  []*warrenv1.VolumeSpec{{Name: "shop_data"}},
		Secrets:  []*warrenv1.StackSecret{{Spec: &warrenv1.SecretSpec{Name: "shop_key"}}},
	}, SecretValues: [][]byte{[]byte(key)}}
}

// WithKey makes a service use the secret shop_key and the volume shop_data.
func WithKey(s *warrenv1.ServiceSpec) {
	s.Task.Container.Secrets = []*warrenv1.SecretUse{{Name: "shop_key"}}
	s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "shop_data", Target: "/data"}}
}

// Publishing returns a function that publishes a service's port 80 on this port.
func Publishing(port uint32) func(*warrenv1.ServiceSpec) {
	return func(s *warrenv1.ServiceSpec) {
		s.Endpoint = &warrenv1.EndpointSpec{Ports: []*warrenv1.PortSpec{{Target: 80, Published: port}}}
	}
}

// DescribeChanges returns the changes of a deploy as text, such as "update service shop_web*". The
// star means that the deploy replaces tasks.
func DescribeChanges(changes []*warrenv1.StackChange) []string {
	var all []string
	for _, c := range changes {
		if c.GetAction() == warrenv1.StackAction_STACK_ACTION_KEEP {
			continue
		}
		text := strings.ToLower(strings.TrimPrefix(c.GetAction().String(), "STACK_ACTION_") + " " + strings.TrimPrefix(c.GetKind().String(), "STACK_OBJECT_KIND_") + " " + c.GetName())
		if c.GetReplacesTasks() {
			text += "*"
		}
		all = append(all, text)
	}
	slices.Sort(all)
	return all
}

const (
	StackOperator = warrenv1.Role_ROLE_STACK_OPERATOR
	StackDeployer = warrenv1.Role_ROLE_STACK_DEPLOYER
)

// InStack labels a service as part of a stack.
func InStack(stack string) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.StackLabel: stack} }
}
