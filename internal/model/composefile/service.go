package composefile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// service converts a service, and clears the fields that it has converted.
func (e *export) service(name string, s *warrenv1.ServiceSpec) *yaml.Node {
	s.Name, s.Task = "", cmp.Or(s.GetTask(), &warrenv1.TaskSpec{})
	to, task := mapping(), s.GetTask()
	task.Container = cmp.Or(task.GetContainer(), &warrenv1.ContainerSpec{})
	delete(s.GetLabels(), specs.StackLabel)
	filesToSteps(task)
	e.container(task.GetContainer(), s, to)
	if b := s.GetBackup(); b != nil {
		b.CommandMounts, b.FileMounts, b.SkippedMounts = nil, nil, nil
	}
	for _, p := range s.GetEndpoint().GetPorts() {
		add(to, "ports", port(p, false))
	}
	for _, p := range task.GetHostPorts() {
		add(to, "ports", port(p, true))
	}
	e.sharing(task, to)
	e.networks(e.short(name), s, to)
	e.dependencies(s, to)
	e.hooks(task, to)
	health(task.GetHealth(), to)
	healthKeys.move(s, to)
	logging(task.GetLog(), to)
	mode(s, to)
	deployKeys.move(s, to)
	placement(s, to)
	for _, r := range s.GetRoutes() {
		add(to, "x-warren.routes", route(r))
	}
	s.SharedAuths = nil // the labels define them
	flags(s, to)
	flagKeys.move(s, to)
	if task.GetForce() > 0 {
		at(to, "image").LineComment, task.Force = fmt.Sprintf("# restart %d", task.GetForce()), 0
	}
	// x-warren comes last.
	if i := slices.IndexFunc(to.Content, func(n *yaml.Node) bool { return n.Value == "x-warren" }); i >= 0 && i%2 == 0 {
		to.Content = slices.Concat(to.Content[:i], to.Content[i+2:], to.Content[i:i+2])
	}
	return to
}

// networks omits the stack's default network, and the alias that each service of a stack has.
func (e *export) networks(key string, s *warrenv1.ServiceSpec, to *yaml.Node) {
	if s.GetTask().GetNetwork() == warrenv1.NetworkMode_NETWORK_MODE_OVERLAY {
		s.Task.Network = 0
	}
	keys{"task.network network_mode"}.move(s, to)
	for _, n := range s.GetNetworks() {
		n.Aliases = slices.DeleteFunc(n.GetAliases(), func(alias string) bool { return alias == key && e.stack != "" })
		if len(s.GetNetworks()) > 1 || len(n.GetAliases())+len(n.GetAddresses()) > 0 || n.GetNetwork() != e.stack+"_default" {
			attachment := keys{"aliases"}.move(n, mapping())
			for _, address := range n.GetAddresses() {
				if strings.Contains(address, ":") {
					set(attachment, "ipv6_address", address)
				} else {
					set(attachment, "ipv4_address", address)
				}
			}
			pair(at(to, "networks"), e.refer("networks", n.GetNetwork()), attachment)
		}
	}
	s.Networks = nil
}

func (e *export) dependencies(s *warrenv1.ServiceSpec, to *yaml.Node) {
	for _, d := range s.GetDependsOn() {
		condition, dependency := "service_started", mapping()
		switch d.GetCondition() {
		case warrenv1.DependencyCondition_DEPENDENCY_CONDITION_HEALTHY:
			condition = "service_healthy"
		case warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED:
			condition = "service_completed_successfully"
		}
		set(dependency, "condition", condition)
		if d.GetOptional() {
			set(dependency, "required", false)
		}
		if d.GetRestart() {
			set(dependency, "restart", true)
		}
		pair(at(to, "depends_on"), e.short(d.GetService()), dependency)
	}
	s.DependsOn = nil
}

// port uses the short form, such as 8080:80, if this form can express the port.
func port(p *warrenv1.PortSpec, host bool) any {
	if p.GetProtocol() == warrenv1.Protocol_PROTOCOL_TCP {
		p.Protocol = 0
	}
	if host || p.GetName() != "" || p.GetAddress() != "" || p.GetClientAddress() != 0 {
		long := portKeys.move(p, mapping())
		if host {
			set(long, "mode", "host")
		}
		return long
	}
	text := strings.TrimPrefix(fmt.Sprintf("%d:%d", p.GetPublished(), p.GetTarget()), "0:")
	if p.GetProtocol() != 0 {
		text += "/" + texts.Enum(p.GetProtocol())
	}
	p.Published, p.Target, p.Protocol = 0, 0, 0
	return text
}

func route(r *warrenv1.Route) *yaml.Node {
	to := routeKeys.move(r, mapping())
	if r.GetScheme() > warrenv1.RouteScheme_ROUTE_SCHEME_REDIRECT {
		set(to, texts.Enum(r.GetScheme()), true)
	}
	if r.GetProtocol() != 0 {
		set(to, texts.Enum(r.GetProtocol()), true)
	}
	r.Scheme, r.Protocol = 0, 0
	routeAnswers(r, to)
	return to
}

func health(h *warrenv1.HealthCheck, to *yaml.Node) {
	switch probe := h.GetProbe().(type) {
	case *warrenv1.HealthCheck_Exec:
		first := "CMD"
		if probe.Exec.GetShell() {
			first = "CMD-SHELL"
		}
		keys{"command healthcheck.test"}.move(&warrenv1.ExecProbe{Command: append([]string{first}, probe.Exec.GetCommand()...)}, to)
		h.Probe = nil
	case *warrenv1.HealthCheck_Http:
		set(to, "x-warren.health-http", fmt.Sprint(probe.Http.GetPort(), probe.Http.GetPath()))
		probe.Http.Port, probe.Http.Path = 0, ""
	case *warrenv1.HealthCheck_Grpc:
		set(to, "x-warren.health-grpc", strings.TrimSuffix(fmt.Sprint(probe.Grpc.GetPort(), "/", probe.Grpc.GetService()), "/"))
		probe.Grpc.Port, probe.Grpc.Service = 0, ""
	}
}

func logging(log *warrenv1.LogOptions, to *yaml.Node) {
	if log == nil {
		return
	}
	if log.GetDriver() == warrenv1.LogDriver_LOG_DRIVER_FILE {
		log.Driver = 0
	}
	keys{"driver logging.driver", "options logging.options"}.move(log, to)
}

func mode(s *warrenv1.ServiceSpec, to *yaml.Node) {
	if s.GetMode() != nil && s.GetReplicated() == nil {
		set(to, "deploy.mode", specs.Mode(s))
	}
	if r := s.GetReplicated(); r != nil {
		set(to, "deploy.replicas", r.GetReplicas())
		r.Replicas = 0
	}
	keys{"replicated_job.replicas deploy.replicas"}.move(s, to)
}

func placement(s *warrenv1.ServiceSpec, to *yaml.Node) {
	if p := s.GetPlacement(); p != nil {
		for _, label := range p.GetSpread() {
			preference := mapping()
			set(preference, "spread", label)
			add(to, "deploy.placement.preferences", preference)
		}
		p.Spread, p.ImagePlatforms = nil, nil // the managers set the platforms of the image
	}
}

// flags converts the settings below x-warren whose values consist of several fields.
func flags(s *warrenv1.ServiceSpec, to *yaml.Node) {
	devices := s.GetTask().GetReservations().GetDevices()
	for _, kind := range slices.Sorted(maps.Keys(devices)) {
		count := strconv.FormatInt(devices[kind], 10)
		if devices[kind] < 0 {
			count = "all"
		}
		add(to, "x-warren.generic-resource", kind+"="+count)
	}
	clear(devices)
	var steps []string
	for _, step := range s.GetUpdate().GetCanary() {
		text := strconv.Itoa(int(step.GetWeight()))
		if step.GetHold().AsDuration() > 0 {
			text += ":" + duration(step.GetHold())
		}
		steps = append(steps, text)
		proto.Reset(step)
	}
	if steps != nil {
		set(to, "x-warren.update-canary", strings.Join(steps, ","))
	}
	if loss := s.GetNodeLoss(); loss.GetAction() != 0 {
		text := texts.Enum(loss.GetAction())
		if loss.GetWait() != nil {
			text += "=" + duration(loss.GetWait())
		}
		set(to, "x-warren.on-node-loss", text)
		s.NodeLoss = nil
	}
}
