package simcluster

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/agent/cluster/session"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// machine contains the facts that a simulated node reports about itself, such as its resources.
// They are the same for all nodes, except whether warren-ingress runs and whether they have DRBD.
type machine struct {
	node      *Node
	minuteEnd atomic.Pointer[time.Time] // nil until Cluster.ReportMinute is called

	mu     sync.Mutex
	pruned bool
}

var (
	_ session.Facts     = (*machine)(nil)
	_ session.Resources = (*machine)(nil)
)

// Collect implements session.Facts.
func (m *machine) Collect(context.Context) *warrenv1.NodeFacts {
	return addresses{&m.node.cluster.lan, m.node}.addTo(m.node.mirrors.addTo(&warrenv1.NodeFacts{
		Hostname: m.node.hostname, Os: "linux", Arch: "amd64", Kernel: "6.1.0", AgentVersion: "1.2.3", CgroupVersion: 2, IngressVersion: m.node.ingress.version(),
		Resources: &warrenv1.Resources{NanoCpus: 4e9, MemoryBytes: 8 << 30},
		Features: []warrenv1.AgentFeature{
			warrenv1.AgentFeature_AGENT_FEATURE_INTERNAL_NETWORKS, warrenv1.AgentFeature_AGENT_FEATURE_PROCESS_SETTINGS,
			warrenv1.AgentFeature_AGENT_FEATURE_SECRETS, warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES,
			warrenv1.AgentFeature_AGENT_FEATURE_CONTAINER_SETTINGS, warrenv1.AgentFeature_AGENT_FEATURE_EXEC,
			warrenv1.AgentFeature_AGENT_FEATURE_REPORTS_DELETION, warrenv1.AgentFeature_AGENT_FEATURE_TEMPLATES,
			warrenv1.AgentFeature_AGENT_FEATURE_LOG_DRIVERS, warrenv1.AgentFeature_AGENT_FEATURE_IMAGES,
			warrenv1.AgentFeature_AGENT_FEATURE_DOCKER_SOCKET, warrenv1.AgentFeature_AGENT_FEATURE_HELD_TASKS,
			warrenv1.AgentFeature_AGENT_FEATURE_DOCKER_SOCKET_READ_ALL,
			warrenv1.AgentFeature_AGENT_FEATURE_HOOKS,
			warrenv1.AgentFeature_AGENT_FEATURE_FOLDERS, warrenv1.AgentFeature_AGENT_FEATURE_SHARED_NAMESPACES,
		},
	}))
}

// Changed implements session.Facts.
func (m *machine) Changed() <-chan struct{} { return m.node.ingress.facts }

// Watch implements session.Resources. It always reports that the node uses half a processor, 2 GiB of memory and
// 30 GiB of disk, and each task a tenth of a processor and 64 MiB.
func (m *machine) Watch(ctx context.Context, what *warrenv1.UsagePurpose, emit func(*warrenv1.NodeUsage) error) error {
	ticker := time.NewTicker(what.GetInterval().AsDuration())
	defer ticker.Stop()
	for {
		if err := emit(m.usage(what)); err != nil {
			return err
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (m *machine) usage(what *warrenv1.UsagePurpose) *warrenv1.NodeUsage {
	u := &warrenv1.NodeUsage{
		At: timestamppb.Now(), NanoCpus: 5e8, TotalNanoCpus: 4e9, MemoryBytes: 2 << 30, TotalMemoryBytes: 8 << 30,
		ReceivedPerSecond: 1500, SentPerSecond: 2500, DiskBytes: 30 << 30, TotalDiskBytes: 40 << 30,
	}
	if what.GetMachinesOnly() {
		return u
	}
	for _, t := range m.node.supervisor.Tasks() {
		if t.Status.GetState() != warrenv1.TaskState_TASK_STATE_RUNNING || what.GetServiceId() != "" && t.ServiceID != what.GetServiceId() {
			continue
		}
		received, sent := uint64(1000), uint64(0)
		u.Tasks = append(u.Tasks, &warrenv1.TaskUsage{
			TaskId: t.ID, Name: t.Name, ServiceId: t.ServiceID, ServiceName: t.Service,
			NanoCpus: 1e8, MemoryBytes: 64 << 20, LimitMemoryBytes: 128 << 20, ReceivedPerSecond: &received, SentPerSecond: &sent,
		})
	}
	if what.GetByService() {
		m.sumServices(u, what.GetServiceId())
	}
	return u
}

// sumServices replaces the usage of tasks by that of their services. If the node runs warren-ingress, it
// answers 12 requests a second for the requested service, and 3 of them fail.
func (m *machine) sumServices(u *warrenv1.NodeUsage, requested string) {
	of := map[string]*warrenv1.ServiceUsage{}
	if m.node.ingress.version() != "" && m.node.network.hasRoutes(requested) {
		of[requested] = &warrenv1.ServiceUsage{ServiceId: requested, RequestsPerSecond: 12, ErrorsPerSecond: 3}
	}
	for _, t := range u.GetTasks() {
		if of[t.GetServiceId()] == nil {
			of[t.GetServiceId()] = &warrenv1.ServiceUsage{ServiceId: t.GetServiceId()}
		}
		of[t.GetServiceId()].NanoCpus += t.GetNanoCpus()
		of[t.GetServiceId()].MemoryBytes += t.GetMemoryBytes()
	}
	u.Tasks, u.Services = nil, slices.Collect(maps.Values(of))
}

// unused returns the description of an image that no task uses, so that a test can prune it.
func unused() *warrenv1.StoredImage {
	return &warrenv1.StoredImage{
		Names: []string{"docker.io/library/old:1"}, Digest: "sha256:01d", Bytes: 30 << 20, UnusedSince: timestamppb.New(time.Now().Add(-3 * time.Hour)), Pulled: true,
	}
}

// Disk implements session.Resources. It reports one image that tasks use. It also reports an unused
// image until a user has pruned it.
func (m *machine) Disk(context.Context) (*warrenv1.NodeDisk, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d := &warrenv1.NodeDisk{
		TotalBytes: 40 << 30, FreeBytes: 10 << 30, ImageBytes: 100 << 20, Containers: 2, ContainerBytes: 5 << 20, Outputs: 3, OutputBytes: 7 << 20, KeptOutputBytes: 2 << 20, DataBytes: 1 << 20,
		Images: []*warrenv1.StoredImage{{Names: []string{"docker.io/library/web:1"}, Digest: "sha256:e8", Bytes: 100 << 20, Used: true}},
		FileSystems: []*warrenv1.NodeFileSystem{
			{MountPoint: "/", TotalBytes: 20 << 30, FreeBytes: 10 << 30},
			{MountPoint: "/var", TotalBytes: 40 << 30, FreeBytes: 10 << 30, TotalInodes: 1000, FreeInodes: 800},
			{MountPoint: "/run", TotalBytes: 100 << 20, FreeBytes: 20 << 20},
		},
	}
	if !m.pruned {
		d.Images = append(d.Images, unused())
		d.ImageBytes += 30 << 20
		d.ReclaimableImageBytes = 20 << 20
	}
	return d, nil
}

// Prune implements session.Resources.
func (m *machine) Prune(_ context.Context, dryRun bool) (*warrenv1.PrunedImages, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.pruned {
		return &warrenv1.PrunedImages{}, nil
	}
	m.pruned = !dryRun
	return &warrenv1.PrunedImages{Images: []*warrenv1.StoredImage{unused()}, FreedBytes: 20 << 20}, nil
}
