package dockerapi

import (
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// names translates between the names that Warren's specs contain, and the ids in Docker's.
type names struct {
	networks []named[*warrenv1.Network]
	secrets  []named[*warrenv1.Secret]
	configs  []named[*warrenv1.Secret]
	// networksHidden is set if the caller may not list all networks.
	networksHidden bool
	// limited is set if the caller may not see the values in specs: see isLimited.
	limited bool
}

// idOf returns the id of the object with a name, or the name if there is no such object.
func idOf[T any](all []named[T], name string) string {
	for _, o := range all {
		if o.name == name {
			return o.id
		}
	}
	return name
}

// toDocker converts the spec of a service. What Docker's format cannot express is left out.
func (n *names) toDocker(s *warrenv1.ServiceSpec) swarm.ServiceSpec {
	name, labels := shownService(s)
	to := swarm.ServiceSpec{
		Annotations:    swarm.Annotations{Name: name, Labels: labels},
		TaskTemplate:   n.taskToDocker(s.GetTask()),
		UpdateConfig:   updateToDocker(s.GetUpdate()),
		RollbackConfig: updateToDocker(s.GetRollback()),
		EndpointSpec:   &swarm.EndpointSpec{Mode: swarm.ResolutionModeVIP, Ports: portsToDocker(s)},
	}
	to.TaskTemplate.ContainerSpec.Init = initOf(s.GetTask(), s.GetLabels())
	if s.GetEndpoint().GetMode() == warrenv1.EndpointMode_ENDPOINT_MODE_DNSRR {
		to.EndpointSpec.Mode = swarm.ResolutionModeDNSRR
	}
	if p := s.GetPlacement(); p != nil {
		to.TaskTemplate.Placement = &swarm.Placement{Constraints: p.GetConstraints(), MaxReplicas: uint64(p.GetMaxReplicasPerNode())}
		for _, label := range p.GetSpread() {
			to.TaskTemplate.Placement.Preferences = append(to.TaskTemplate.Placement.Preferences, swarm.PlacementPreference{Spread: &swarm.SpreadOver{SpreadDescriptor: label}})
		}
		for _, platform := range p.GetPlatforms() {
			system, arch, _ := strings.Cut(platform, "/")
			to.TaskTemplate.Placement.Platforms = append(to.TaskTemplate.Placement.Platforms, swarm.Platform{OS: system, Architecture: arch})
		}
	}
	for _, a := range s.GetNetworks() {
		to.TaskTemplate.Networks = append(to.TaskTemplate.Networks, swarm.NetworkAttachmentConfig{Target: idOf(n.networks, a.GetNetwork()), Aliases: a.GetAliases()})
	}
	switch mode := s.GetMode().(type) {
	case *warrenv1.ServiceSpec_Replicated:
		to.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(mode.Replicated.GetReplicas()))}
	case *warrenv1.ServiceSpec_Global:
		to.Mode.Global = &swarm.GlobalService{}
	case *warrenv1.ServiceSpec_ReplicatedJob:
		total := uint64(mode.ReplicatedJob.GetReplicas())
		most := total
		if limit := mode.ReplicatedJob.GetMaxConcurrent(); limit > 0 {
			most = uint64(limit)
		}
		to.Mode.ReplicatedJob = &swarm.ReplicatedJob{MaxConcurrent: &most, TotalCompletions: &total}
	case *warrenv1.ServiceSpec_GlobalJob:
		to.Mode.GlobalJob = &swarm.GlobalJob{}
	}
	return to
}

func orEmpty[K comparable, V any](m map[K]V) map[K]V {
	if m == nil {
		return map[K]V{}
	}
	return m
}

func (n *names) taskToDocker(t *warrenv1.TaskSpec) swarm.TaskSpec {
	c := specs.ForProgram(t).GetContainer()
	spec := &swarm.ContainerSpec{
		Image: c.GetImage(), Labels: c.GetLabels(), Command: c.GetCommand(), Args: c.GetArgs(), Hostname: c.GetHostname(), Env: c.GetEnv(), Dir: c.GetWorkdir(),
		User: c.GetUser(), Groups: c.GetGroups(), StopSignal: c.GetStopSignal(), TTY: c.GetTty(), OpenStdin: c.GetStdin(), ReadOnly: c.GetReadOnly(),
		Isolation: container.IsolationDefault, Sysctls: c.GetSysctls(), CapabilityAdd: c.GetCapAdd(), CapabilityDrop: c.GetCapDrop(),
		Healthcheck: healthToDocker(t.GetHealth()), Init: initOf(t, nil), OomScoreAdj: c.GetOomScoreAdj(),
	}
	if d := c.GetStopGracePeriod(); d != nil {
		spec.StopGracePeriod = new(d.AsDuration())
	}
	if c.GetNoNewPrivileges() || c.GetSeccomp() != 0 {
		spec.Privileges = &swarm.Privileges{NoNewPrivileges: c.GetNoNewPrivileges()}
		if c.GetSeccomp() == warrenv1.SeccompProfile_SECCOMP_PROFILE_UNCONFINED {
			spec.Privileges.Seccomp = &swarm.SeccompOpts{Mode: swarm.SeccompModeUnconfined}
		}
	}
	for _, limit := range c.GetUlimits() {
		spec.Ulimits = append(spec.Ulimits, &container.Ulimit{Name: limit.GetName(), Soft: limit.GetSoft(), Hard: limit.GetHard()})
	}
	for _, host := range c.GetHosts() {
		spec.Hosts = append(spec.Hosts, host.GetAddress()+" "+host.GetName())
	}
	if d := c.GetDns(); d != nil {
		spec.DNSConfig = &swarm.DNSConfig{Search: d.GetSearch(), Options: d.GetOptions()}
		for _, server := range d.GetServers() {
			if addr, err := netip.ParseAddr(server); err == nil {
				spec.DNSConfig.Nameservers = append(spec.DNSConfig.Nameservers, addr)
			}
		}
	}
	for _, m := range c.GetMounts() {
		spec.Mounts = append(spec.Mounts, mountToDocker(m))
	}
	for _, use := range c.GetSecrets() {
		if use.GetKind() != specs.FilesKind {
			n.useToDocker(use, spec)
		}
	}
	to := swarm.TaskSpec{ContainerSpec: spec, Resources: resourcesToDocker(t), RestartPolicy: restartToDocker(t.GetRestart()), ForceUpdate: t.GetForce(), Runtime: swarm.RuntimeContainer}
	switch t.GetNetwork() {
	case warrenv1.NetworkMode_NETWORK_MODE_HOST:
		to.Networks = []swarm.NetworkAttachmentConfig{{Target: objectID("network", network.NetworkHost, nil)}}
	case warrenv1.NetworkMode_NETWORK_MODE_NONE:
		to.Networks = []swarm.NetworkAttachmentConfig{{Target: objectID("network", network.NetworkNone, nil)}}
	}
	to.LogDriver = logToDocker(t.GetLog())
	if n.limited {
		hideValues(&to)
	}
	return to
}

// useToDocker adds the use of a secret or a config. A value that the program receives as a variable
// gets the variable's name as its target, because programs expect a file.
func (n *names) useToDocker(use *warrenv1.SecretUse, to *swarm.ContainerSpec) {
	name, mode := use.GetTarget(), use.GetMode()
	if name == "" {
		name = use.GetName()
		if use.GetKind() == warrenv1.SecretKind_SECRET_KIND_CONFIG {
			name = "/" + name
		}
	}
	if use.GetEnv() != "" {
		name = use.GetEnv()
	}
	if mode == 0 {
		mode = 0o444
	}
	uid, gid := strconv.FormatUint(uint64(use.GetUid()), 10), strconv.FormatUint(uint64(use.GetGid()), 10)
	if use.GetKind() == warrenv1.SecretKind_SECRET_KIND_CONFIG {
		to.Configs = append(to.Configs, &swarm.ConfigReference{
			ConfigID: idOf(n.configs, use.GetName()), ConfigName: use.GetName(),
			File: &swarm.ConfigReferenceFileTarget{Name: name, UID: uid, GID: gid, Mode: fileMode(mode)},
		})
		return
	}
	to.Secrets = append(to.Secrets, &swarm.SecretReference{
		SecretID: idOf(n.secrets, use.GetName()), SecretName: use.GetName(),
		File: &swarm.SecretReferenceFileTarget{Name: name, UID: uid, GID: gid, Mode: fileMode(mode)},
	})
}

// filesFolder starts the source of a bind mount that stands for files that travel with a stack. Docker has
// no such type of mounts.
const filesFolder = "/warren-files/"

func mountToDocker(m *warrenv1.Mount) mount.Mount {
	to := mount.Mount{Source: m.GetSource(), Target: m.GetTarget(), ReadOnly: m.GetReadOnly()}
	switch m.GetType() {
	case warrenv1.MountType_MOUNT_TYPE_BIND:
		to.Type = mount.TypeBind
	case warrenv1.MountType_MOUNT_TYPE_FILES:
		to.Type, to.Source = mount.TypeBind, filesFolder+m.GetSource()
	case warrenv1.MountType_MOUNT_TYPE_TMPFS:
		to.Type = mount.TypeTmpfs
		if m.GetTmpfsSizeBytes() != 0 || m.GetTmpfsMode() != 0 || len(m.GetTmpfsOptions()) > 0 {
			to.TmpfsOptions = &mount.TmpfsOptions{SizeBytes: m.GetTmpfsSizeBytes(), Mode: fileMode(m.GetTmpfsMode())}
			for _, option := range m.GetTmpfsOptions() {
				to.TmpfsOptions.Options = append(to.TmpfsOptions.Options, strings.SplitN(option, "=", 2))
			}
		}
	case warrenv1.MountType_MOUNT_TYPE_VOLUME:
		to.Type = mount.TypeVolume
		if v := m.GetVolume(); v != nil {
			to.VolumeOptions = &mount.VolumeOptions{NoCopy: v.GetNoCopy(), Subpath: v.GetSubpath(), Labels: v.GetLabels()}
			if v.GetDriver() != "" || len(v.GetOptions()) > 0 {
				to.VolumeOptions.DriverConfig = &mount.Driver{Name: v.GetDriver(), Options: v.GetOptions()}
			}
		}
	}
	return to
}

func healthToDocker(h *warrenv1.HealthCheck) *container.HealthConfig {
	if h == nil {
		return nil
	}
	to := &container.HealthConfig{
		Interval: h.GetInterval().AsDuration(), Timeout: h.GetTimeout().AsDuration(), StartPeriod: h.GetStartPeriod().AsDuration(),
		StartInterval: h.GetStartInterval().AsDuration(), Retries: int(h.GetRetries()),
	}
	switch exec := h.GetExec(); {
	case h.GetDisabled():
		to.Test = []string{"NONE"}
	case exec.GetShell():
		to.Test = append([]string{"CMD-SHELL"}, exec.GetCommand()...)
	case exec != nil:
		to.Test = append([]string{"CMD"}, exec.GetCommand()...)
	}
	return to
}

func resourcesToDocker(t *warrenv1.TaskSpec) *swarm.ResourceRequirements {
	limits, reserved := t.GetLimits(), t.GetReservations()
	to := &swarm.ResourceRequirements{} // never nil: almost every service of a Swarm has this field
	if limits != nil {
		to.Limits = &swarm.Limit{NanoCPUs: limits.GetNanoCpus(), MemoryBytes: limits.GetMemoryBytes(), Pids: limits.GetPids()}
		if swap := limits.GetMemorySwapBytes(); swap < 0 {
			to.SwapBytes = new(swap)
		} else if swap > 0 { // Docker's API has the size of the swap alone
			to.SwapBytes = new(max(swap-limits.GetMemoryBytes(), 0))
		}
	}
	if reserved != nil {
		to.Reservations = &swarm.Resources{NanoCPUs: reserved.GetNanoCpus(), MemoryBytes: reserved.GetMemoryBytes()}
		for _, kind := range slices.Sorted(maps.Keys(reserved.GetDevices())) {
			to.Reservations.GenericResources = append(to.Reservations.GenericResources,
				swarm.GenericResource{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: kind, Value: reserved.GetDevices()[kind]}})
		}
	}
	return to
}

// restartToDocker also returns a policy if the task has none. Programs that change one of its fields, such
// as `docker service update --restart-condition`, would otherwise set Docker's defaults for the others.
func restartToDocker(r *warrenv1.RestartPolicy) *swarm.RestartPolicy {
	to := &swarm.RestartPolicy{
		Condition: swarm.RestartPolicyConditionAny, Delay: asDuration(r.GetDelay()), Window: asDuration(r.GetWindow()), MaxAttempts: new(uint64(r.GetMaxAttempts())),
	}
	switch r.GetCondition() {
	case warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE:
		to.Condition = swarm.RestartPolicyConditionOnFailure
	case warrenv1.RestartCondition_RESTART_CONDITION_NONE:
		to.Condition = swarm.RestartPolicyConditionNone
	}
	return to
}

func asDuration(d *durationpb.Duration) *time.Duration {
	if d == nil {
		return nil
	}
	return new(d.AsDuration())
}

// allAtOnce is the parallelism in Warren's specs that Docker writes as 0.
const allAtOnce = 100_000

func updateToDocker(u *warrenv1.UpdatePolicy) *swarm.UpdateConfig {
	if u == nil {
		return nil
	}
	to := &swarm.UpdateConfig{
		Parallelism: uint64(max(u.GetParallelism(), 1)) % allAtOnce, Delay: u.GetDelay().AsDuration(), Monitor: u.GetMonitor().AsDuration(), MaxFailureRatio: float32(u.GetMaxFailureRatio()),
	}
	switch u.GetOrder() {
	case warrenv1.UpdateOrder_UPDATE_ORDER_START_FIRST:
		to.Order = swarm.UpdateOrderStartFirst
	case warrenv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST:
		to.Order = swarm.UpdateOrderStopFirst
	}
	to.FailureAction = failureActions[u.GetFailureAction()]
	return to
}

var failureActions = map[warrenv1.FailureAction]swarm.FailureAction{
	warrenv1.FailureAction_FAILURE_ACTION_PAUSE:    swarm.UpdateFailureActionPause,
	warrenv1.FailureAction_FAILURE_ACTION_CONTINUE: swarm.UpdateFailureActionContinue,
	warrenv1.FailureAction_FAILURE_ACTION_ROLLBACK: swarm.UpdateFailureActionRollback,
}

// portsToDocker returns the published ports of a service, and after them those that its tasks publish
// only on their nodes.
func portsToDocker(s *warrenv1.ServiceSpec) []swarm.PortConfig {
	var all []swarm.PortConfig
	for _, p := range s.GetEndpoint().GetPorts() {
		all = append(all, portToDocker(p, swarm.PortConfigPublishModeIngress))
	}
	for _, p := range s.GetTask().GetHostPorts() {
		all = append(all, portToDocker(p, swarm.PortConfigPublishModeHost))
	}
	return all
}

func portToDocker(p *warrenv1.PortSpec, mode swarm.PortConfigPublishMode) swarm.PortConfig {
	return swarm.PortConfig{Name: p.GetName(), Protocol: protocolName(p.GetProtocol()), TargetPort: p.GetTarget(), PublishedPort: p.GetPublished(), PublishMode: mode}
}

func protocolName(p warrenv1.Protocol) network.IPProtocol {
	if p == warrenv1.Protocol_PROTOCOL_UDP {
		return network.UDP
	}
	return network.TCP
}
