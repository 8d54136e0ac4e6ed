package overview

import (
	"cmp"
	"fmt"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func summarizeNode(j condition.Judge, n *warrenv1.Node) *warrenv1.NodeSummary {
	return &warrenv1.NodeSummary{
		Id: n.GetMeta().GetId(), Hostname: n.GetFacts().GetHostname(), State: n.GetStatus().GetState(), Since: n.GetStatus().GetSince(),
		Availability: n.GetSpec().GetAvailability(), Manager: n.GetManager(), Addr: n.GetStatus().GetAddr(), AgentVersion: version.Display(n.GetFacts().GetAgentVersion()),
		NanoCpus: n.GetFacts().GetResources().GetNanoCpus(), MemoryBytes: n.GetFacts().GetResources().GetMemoryBytes(),
		DiskPercent: specs.DiskPercent(n.GetFacts()), Condition: j.OfNode(n),
	}
}

func summarizeService(j condition.Judge, service *warrenv1.Service) *warrenv1.ServiceSummary {
	spec, p := service.GetSpec(), j.Progress(service)
	kind, job := warrenv1.ServiceKind_SERVICE_KIND_REPLICATED, warrenv1.JobState_JOB_STATE_UNSPECIFIED
	switch {
	case specs.IsJob(spec):
		kind, job = warrenv1.ServiceKind_SERVICE_KIND_JOB, warrenv1.JobState_JOB_STATE_RUNNING
		if specs.JobEnded(service) {
			job = service.GetJob().GetState()
		}
	case spec.GetGlobal() != nil:
		kind = warrenv1.ServiceKind_SERVICE_KIND_GLOBAL
	}
	return &warrenv1.ServiceSummary{
		Id: service.GetMeta().GetId(), Name: spec.GetName(), Stack: spec.GetLabels()[specs.StackLabel], Kind: kind,
		Image: spec.GetTask().GetContainer().GetImage(), Progress: p, Condition: j.OfService(service, p),
		Rollout: service.GetRollout().GetState(), Revision: service.GetRevision(), Job: job,
		Ports: ports(service), Routes: routes(spec), Schedule: spec.GetLabels()[specs.ScheduleLabel],
	}
}

// ports returns the published ports of a service as text, with the numbers that Warren has chosen.
func ports(service *warrenv1.Service) (all []string) {
	add := func(published, target uint32, protocol warrenv1.Protocol) {
		text := fmt.Sprintf("%d:%d", published, target)
		if protocol == warrenv1.Protocol_PROTOCOL_UDP {
			text += "/udp"
		}
		if published != 0 {
			all = append(all, text)
		}
	}
	for _, p := range service.GetEndpoint().GetPorts() {
		add(p.GetPublished(), p.GetTarget(), p.GetProtocol())
	}
	for _, p := range service.GetSpec().GetTask().GetHostPorts() {
		add(p.GetPublished(), p.GetTarget(), p.GetProtocol())
	}
	return all
}

func routes(spec *warrenv1.ServiceSpec) (all []string) {
	for _, r := range spec.GetRoutes() {
		scheme := "http://"
		if specs.NeedsCertificate(r) {
			scheme = "https://"
		}
		all = append(all, scheme+specs.RouteAddress(r))
	}
	return all
}

func summarizeStack(j condition.Judge, stack *warrenv1.Stack) *warrenv1.StackSummary {
	name := stack.GetMeta().GetId()
	return &warrenv1.StackSummary{
		Id: "stack/" + name, Name: name, Deploy: stack.GetDeploy(), Condition: j.OfStack(stack),
		LastBackupAt: stackdata.LastBackup(j.Snapshot, name).GetAt(), LastRehearsal: stackdata.LastRehearsal(j.Snapshot, name),
		Copy: stack.GetCopy(), Git: j.Git(stack),
	}
}

func summarizeVolume(j condition.Judge, volume *warrenv1.Volume) *warrenv1.VolumeSummary {
	id := volume.GetMeta().GetId()
	summary := &warrenv1.VolumeSummary{Id: "volume/" + id, Name: volume.GetSpec().GetName(), Condition: j.OfVolume(volume)}
	if m := j.Mirror(id); m != nil && volume.GetSpec().GetMirrored() {
		summary.Mirror, summary.NodeIds = j.MirrorState(m), mirrorwire.Volume(m).Holders()
		return summary
	}
	for c := range j.VolumeCopies(id) {
		summary.NodeIds = append(summary.NodeIds, c.GetNodeId())
	}
	return summary
}

func summarizeTask(s state.Snapshot, t *warrenv1.Task) *warrenv1.TaskSummary {
	template := s.Revision(t.GetServiceId(), t.GetRevision()).GetTask()
	status := t.GetStatus()
	return &warrenv1.TaskSummary{
		Id: t.GetMeta().GetId(), Name: lifecycle.Name(t, s.Hostname(t.GetNodeId())), ServiceId: t.GetServiceId(), NodeId: t.GetNodeId(),
		State: status.GetState(), Since: status.GetSince(), Health: status.GetHealth().GetState(), Attempt: status.GetAttempt(), Revision: t.GetRevision(),
		MemoryBytes: cmp.Or(template.GetReservations().GetMemoryBytes(), template.GetLimits().GetMemoryBytes()),
		Message:     cmp.Or(status.GetMessage(), status.GetError()),
		NodeDown:    slot.OnDownNode(s, t),
	}
}
