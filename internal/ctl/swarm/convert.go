package swarm

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/cuemby/warren/internal/composefile"
	"github.com/cuemby/warren/internal/logdriver"
)

// File returns the Compose file of a stack, which `warrenctl stack deploy` accepts. It also returns
// a note for each setting of the stack that the file cannot have; comments in the file repeat them.
func (s *Swarm) File(stack string) (text []byte, notes []string, err error) {
	c := &conversion{
		Swarm: s, stack: stack, keys: map[string]string{},
		file: &composeFile{
			Services: map[string]*composeService{}, Networks: map[string]*composeObject{}, Volumes: map[string]*composeObject{},
			Secrets: map[string]*composeObject{}, Configs: map[string]*composeObject{},
		},
	}
	for _, svc := range s.services {
		if svc.Spec.Labels[stackLabel] != stack {
			continue
		}
		if svc.Spec.TaskTemplate.ContainerSpec == nil {
			c.note("service %s is a plugin of Docker and was left out", svc.Spec.Name)
			continue
		}
		c.service(svc.Spec)
	}
	text, err = c.file.encode(c.notes)
	return text, c.notes, err
}

type conversion struct {
	*Swarm
	stack string
	file  *composeFile
	keys  map[string]string // by kind and full name: see key
	notes []string
}

func (c *conversion) note(format string, args ...any) {
	c.notes = append(c.notes, fmt.Sprintf(format, args...))
}

// notInKeys matches what a key of a Compose file cannot contain. Names of volumes can have
// placeholders, such as data-{{.Task.Slot}}.
var notInKeys = regexp.MustCompile(`[^a-zA-Z0-9._-]+`)

// deployName returns the name of a stack in Warren, where names have no capital letters.
func deployName(stack string) string { return strings.ToLower(stack) }

// key returns the key of an object in the file. The full name of an object is usually the stack's
// name, an underscore and the key, and the result `name` is then empty. If the object has another
// full name, `name` is this full name, and the file must contain it.
func (c *conversion) key(kind, full string, external bool) (key, name string) {
	id := kind + " " + full
	if key = c.keys[id]; key == "" {
		key = full
		if short := strings.TrimPrefix(full, c.stack+"_"); short != "" && !external {
			key = short
		}
		key = notInKeys.ReplaceAllString(key, "-")
		for slices.Contains(slices.Collect(maps.Values(c.keys)), kind+" "+key) {
			key += "_"
		}
		c.keys[id] = kind + " " + key
	}
	key = strings.TrimPrefix(key, kind+" ")
	implied := deployName(c.stack) + "_" + key
	if external {
		implied = key
	}
	if implied != full {
		name = full
	}
	return key, name
}

// service adds a service to the file.
func (c *conversion) service(spec serviceSpec) {
	from, task := spec.TaskTemplate.ContainerSpec, spec.TaskTemplate
	key, _ := c.key("service", spec.Name, false)
	to := &composeService{
		Image: image(spec), Entrypoint: from.Command, Command: from.Args, Environment: environment(from.Env),
		WorkingDir: from.Dir, User: from.User, GroupAdd: from.Groups, Hostname: from.Hostname, Init: from.Init, TTY: from.TTY, StdinOpen: from.OpenStdin, ReadOnly: from.ReadOnly,
		Labels: ownLabels(from.Labels), ExtraHosts: extraHosts(from.Hosts), CapAdd: from.CapabilityAdd, CapDrop: from.CapabilityDrop, Sysctls: from.Sysctls,
		StopSignal: from.StopSignal, StopGracePeriod: (*duration)(from.StopGracePeriod), Healthcheck: health(from.Healthcheck),
		Deploy: composeDeploy{
			Labels: ownLabels(spec.Labels), Placement: c.placement(spec.Name, task), UpdateConfig: update(spec.UpdateConfig), RollbackConfig: update(spec.RollbackConfig),
		},
	}
	c.file.Services[key] = to
	if dns := from.DNSConfig; dns != nil {
		to.DNS, to.DNSSearch, to.DNSOpt = dns.Nameservers, dns.Search, dns.Options
	}
	for _, limit := range from.Ulimits {
		if to.Ulimits == nil {
			to.Ulimits = map[string]composeUlimit{}
		}
		to.Ulimits[limit.Name] = composeUlimit{Soft: limit.Soft, Hard: limit.Hard}
	}
	if r := task.RestartPolicy; r != nil {
		to.Deploy.RestartPolicy = &composeRestart{Condition: r.Condition, Delay: (*duration)(r.Delay), MaxAttempts: r.MaxAttempts, Window: (*duration)(r.Window)}
	}
	switch mode := spec.Mode; {
	case mode.Global != nil:
		to.Deploy.Mode = "global"
	case mode.GlobalJob != nil:
		to.Deploy.Mode = "global-job"
	case mode.ReplicatedJob != nil:
		to.Deploy.Mode, to.Deploy.Replicas = "replicated-job", mode.ReplicatedJob.TotalCompletions
		if most, all := mode.ReplicatedJob.MaxConcurrent, mode.ReplicatedJob.TotalCompletions; most != nil && all != nil && *most < *all {
			to.Warren = map[string]uint64{"max-concurrent": *most}
		}
	case mode.Replicated != nil:
		to.Deploy.Replicas = mode.Replicated.Replicas
		if n := mode.Replicated.Replicas; n != nil && *n == 0 {
			c.note("service %s has 0 replicas in the Swarm: change `replicas` if it must run in Warren", spec.Name)
		}
	}
	c.privileges(spec.Name, from, to)
	c.resources(spec.Name, task, to)
	c.logging(spec.Name, task.LogDriver, to)
	c.joinNetworks(spec, key, to)
	if endpoint := spec.EndpointSpec; endpoint != nil {
		if endpoint.Mode != "vip" {
			to.Deploy.EndpointMode = endpoint.Mode
		}
		for _, p := range endpoint.Ports {
			port := composePort{Target: p.TargetPort, Protocol: p.Protocol, Mode: p.PublishMode}
			if p.PublishedPort > 0 {
				port.Published = strconv.FormatUint(uint64(p.PublishedPort), 10)
			}
			to.Ports = append(to.Ports, port)
		}
	}
	for _, m := range from.Mounts {
		c.mount(spec.Name, m, to)
	}
	for _, use := range from.Secrets {
		if use.File != nil {
			key, name := c.key("secret", use.SecretName, true)
			c.file.Secrets[key] = &composeObject{Name: name, External: true}
			to.Secrets = append(to.Secrets, use.in(key, key))
		}
	}
	for _, use := range from.Configs {
		if use.File != nil {
			key := c.config(use)
			to.Configs = append(to.Configs, use.in(key, "/"+key))
		}
	}
}

// image returns the image as the user wrote it. Docker adds the digest to the image of a service,
// unless the user has written a digest. In that case, the image is equal to the label that Docker
// gives the services of stacks. Otherwise the label is not used, because `docker service update
// --image` does not change it.
func image(spec serviceSpec) string {
	image := spec.TaskTemplate.ContainerSpec.Image
	if image == spec.Labels[imageLabel] {
		return image
	}
	if name, _, ok := strings.Cut(image, "@"); ok && strings.Contains(name[strings.LastIndex(name, "/")+1:], ":") {
		return name
	}
	return image
}

func environment(variables []string) map[string]string {
	all := map[string]string{}
	for _, v := range variables {
		if key, value, ok := strings.Cut(v, "="); ok { // Docker ignores a variable without a value
			all[key] = value
		}
	}
	return all
}

// ownLabels returns the labels that the user has set.
func ownLabels(labels map[string]string) map[string]string {
	labels = maps.Clone(labels)
	delete(labels, stackLabel)
	delete(labels, imageLabel)
	return labels
}

// extraHosts converts lines of /etc/hosts, which have the address first.
func extraHosts(lines []string) []string {
	var hosts []string
	for _, line := range lines {
		fields := strings.Fields(line)
		for _, name := range fields[min(1, len(fields)):] {
			hosts = append(hosts, name+"="+fields[0])
		}
	}
	return hosts
}

func health(h *healthcheck) *composeHealth {
	switch {
	case h == nil:
		return nil
	case slices.Equal(h.Test, []string{"NONE"}):
		return &composeHealth{Disable: true}
	}
	return &composeHealth{
		Test: h.Test, Interval: duration(h.Interval), Timeout: duration(h.Timeout), Retries: h.Retries,
		StartPeriod: duration(h.StartPeriod), StartInterval: duration(h.StartInterval),
	}
}

func update(u *updateConfig) *composeUpdate {
	if u == nil {
		return nil
	}
	return &composeUpdate{
		Parallelism: u.Parallelism, Delay: duration(u.Delay), FailureAction: u.FailureAction, Monitor: duration(u.Monitor),
		MaxFailureRatio: u.MaxFailureRatio, Order: u.Order,
	}
}

var nodeID = regexp.MustCompile(`^\s*node\.id\s*(==|!=)\s*(\S+)\s*$`)

// placement converts the rules for nodes. In Warren, the nodes have new ids, but the same
// hostnames. So a constraint on an id becomes a constraint on the hostname.
func (c *conversion) placement(service string, t taskSpec) *composePlacement {
	if t.Placement == nil {
		return nil
	}
	to := &composePlacement{MaxReplicas: t.Placement.MaxReplicas}
	for _, constraint := range t.Placement.Constraints {
		if constraint == noNode { // an earlier run of the script has stopped the service
			continue
		}
		if strings.HasPrefix(strings.TrimSpace(constraint), "node.role") {
			c.note("service %s has the constraint %s: in Warren, a node is a manager if its machine runs a manager of Warren", service, constraint)
		}
		if m := nodeID.FindStringSubmatch(constraint); m != nil {
			constraint = "node.hostname" + m[1] + c.hostname(m[2])
		}
		to.Constraints = append(to.Constraints, constraint)
	}
	for _, p := range t.Placement.Preferences {
		if p.Spread != nil {
			to.Preferences = append(to.Preferences, map[string]string{"spread": p.Spread.SpreadDescriptor})
		}
	}
	if to.Constraints == nil && to.Preferences == nil && to.MaxReplicas == 0 {
		return nil // only the platforms of the image, which Warren looks up itself
	}
	return to
}

func (c *conversion) privileges(service string, from *containerSpec, to *composeService) {
	if from.OomScoreAdj != 0 {
		c.note("service %s: oom_score_adj was left out; reserve enough memory instead", service)
	}
	p := from.Privileges
	if p == nil {
		return
	}
	if p.NoNewPrivileges {
		to.SecurityOpt = append(to.SecurityOpt, "no-new-privileges:true")
	}
	if p.Seccomp != nil && p.Seccomp.Mode == "unconfined" {
		to.SecurityOpt = append(to.SecurityOpt, "seccomp=unconfined")
	}
	if p.Seccomp != nil && p.Seccomp.Mode == "custom" {
		c.note("service %s: the custom seccomp profile was left out; the service uses the default profile", service)
	}
	if p.AppArmor != nil && p.AppArmor.Mode == "disabled" {
		c.note("service %s: the setting for AppArmor was left out", service)
	}
	if p.CredentialSpec != nil {
		c.note("service %s: credential_spec was left out; it exists only on Windows", service)
	}
}

func (c *conversion) resources(service string, t taskSpec, to *composeService) {
	from := t.Resources
	if from == nil {
		return
	}
	limits := &composeAmount{
		CPUs: composefile.Processors(from.Limits.NanoCPUs), Memory: composefile.Size(from.Limits.MemoryBytes), Pids: from.Limits.Pids,
	}
	reserved := &composeAmount{
		CPUs: composefile.Processors(from.Reservations.NanoCPUs), Memory: composefile.Size(from.Reservations.MemoryBytes),
	}
	for _, r := range from.Reservations.GenericResources {
		if r.DiscreteResourceSpec != nil {
			var resource composeResource
			resource.Discrete.Kind, resource.Discrete.Value = r.DiscreteResourceSpec.Kind, r.DiscreteResourceSpec.Value
			reserved.GenericResources = append(reserved.GenericResources, resource)
		}
	}
	all := &composeResources{}
	if limits.CPUs != "" || limits.Memory != "" || limits.Pids != 0 {
		all.Limits = limits
	}
	if reserved.CPUs != "" || reserved.Memory != "" || reserved.GenericResources != nil {
		all.Reservations = reserved
	}
	if all.Limits != nil || all.Reservations != nil {
		to.Deploy.Resources = all
	}
	if swap := from.SwapBytes; swap != nil {
		// Here, Docker's API has the size of the swap alone. The key in the Compose file is the sum
		// of memory and swap.
		if to.MemswapLimit = *swap; *swap >= 0 {
			to.MemswapLimit += from.Limits.MemoryBytes
		}
	}
	if from.MemorySwappiness != nil {
		c.note("service %s: the swappiness was left out; memswap_limit limits the swap of the service", service)
	}
}

// logging converts the log driver. Warren stores the output of tasks itself.
func (c *conversion) logging(service string, d *driver, to *composeService) {
	if d == nil || d.Name == "" {
		return
	}
	switch _, forwards := logdriver.ByName(d.Name); {
	case d.Name == "json-file" || d.Name == "local" || d.Name == "none" || forwards:
		to.Logging = &composeLogging{Driver: d.Name, Options: d.Options}
	default:
		c.note("service %s: the log driver %s was left out; Warren stores the output, and `warrenctl service logs` shows it", service, d.Name)
	}
}

// attachments returns the networks of a service, with its aliases on them.
func (s serviceSpec) attachments() []attachment {
	if len(s.TaskTemplate.Networks) > 0 {
		return s.TaskTemplate.Networks
	}
	return s.Networks
}

// joined returns the names of the overlay networks of a service.
func (s *Swarm) joined(spec serviceSpec) []string {
	var names []string
	for _, a := range spec.attachments() {
		if n := s.network(a.Target); !n.ofNode() {
			names = append(names, n.Name)
		}
	}
	return names
}

// ofNode reports whether the network is one of those that each node has: host, none or bridge.
func (n network) ofNode() bool {
	return n.Driver == "host" || n.Driver == "null" || n.Name == "bridge"
}

func (c *conversion) joinNetworks(spec serviceSpec, service string, to *composeService) {
	joined := map[string]*composeAliases{}
	for _, a := range spec.attachments() {
		n := c.network(a.Target)
		if n.ofNode() {
			to.NetworkMode = cmp.Or(map[string]string{"null": "none"}[n.Driver], n.Name)
			return
		}
		external := n.Labels[stackLabel] != c.stack
		key, name := c.key("network", n.Name, external)
		object := &composeObject{Name: name, External: external}
		if !external {
			object.Labels = ownLabels(n.Labels)
		}
		if n.Internal && !external && c.file.Networks[key] == nil {
			c.note("network %s was internal; in Warren, tasks on this network can also reach the internet", n.Name)
		}
		c.file.Networks[key] = object
		// Leave out the service's own name: each service of a stack has it as an alias anyway.
		joined[key] = &composeAliases{Aliases: slices.DeleteFunc(slices.Clone(a.Aliases), func(alias string) bool { return alias == service })}
	}
	to.Networks = joined
}

// network returns the network with an id or name. The result has no id if the Swarm has no such
// network.
func (s *Swarm) network(target string) network {
	for _, n := range s.networks {
		if n.ID == target || n.Name == target {
			return n
		}
	}
	return network{Name: target}
}

func (c *conversion) mount(service string, from mount, to *composeService) {
	m := composeMount{Type: from.Type, Source: from.Source, Target: from.Target, ReadOnly: from.ReadOnly}
	switch from.Type {
	case "bind":
		if o := from.BindOptions; o != nil && o.Propagation != "" && o.Propagation != "private" && o.Propagation != "rprivate" {
			c.note("service %s: the propagation %s of the mount %s was left out; file systems that the node mounts later do not appear in the container", service, o.Propagation, from.Target)
		}
	case "tmpfs":
		if o := from.TmpfsOptions; o != nil {
			m.Tmpfs = &composeTmpfs{Size: o.SizeBytes, Mode: o.Mode}
		}
	case "volume":
		o := from.VolumeOptions
		if o == nil {
			o = &volumeOptions{}
		}
		if o.NoCopy || o.Subpath != "" {
			m.Volume = &composeVolume{NoCopy: o.NoCopy, Subpath: o.Subpath}
		}
		if from.Source != "" {
			m.Source = c.volume(from, o)
		}
	default:
		c.note("service %s: the mount %s of type %s was left out", service, from.Target, from.Type)
		return
	}
	to.Volumes = append(to.Volumes, m)
}

// volume adds the volume of a mount to the file and returns its key. A volume on a file server is never
// external: only the file says where its data is.
func (c *conversion) volume(m mount, o *volumeOptions) string {
	full, external := m.Source, o.Labels[stackLabel] != c.stack && !m.remote()
	key, name := c.key("volume", full, external)
	if c.file.Volumes[key] != nil {
		return key
	}
	object := &composeObject{Name: name, External: external}
	c.file.Volumes[key] = object
	if external {
		return key
	}
	object.Labels = ownLabels(o.Labels)
	if d := o.DriverConfig; d != nil {
		if d.Name == "" || d.Name == "local" {
			object.DriverOpts = d.Options
		} else {
			c.note("volume %s: the driver %s was left out; the volume is on the node of its task", full, d.Name)
		}
	}
	return key
}

// config adds a config to the file and returns its key.
func (c *conversion) config(use reference) string {
	var found value
	for _, v := range c.configs {
		if v.ID == use.ConfigID {
			found = v
		}
	}
	external := found.external(c.stack)
	key, name := c.key("config", use.ConfigName, external)
	object := &composeObject{Name: name, External: external}
	c.file.Configs[key] = object
	if !external {
		object.Labels, object.Content = ownLabels(found.Spec.Labels), string(found.Spec.Data)
		if found.Spec.Templating != nil {
			object.TemplateDriver = found.Spec.Templating.Name
		}
	}
	return key
}

// external reports whether a config must exist before the stack is deployed. This is the case if
// the config belongs to another stack, or if its value is not text: a Compose file cannot contain
// such a value.
func (v *value) external(stack string) bool {
	data := v.Spec.Data
	return v.Spec.Labels[stackLabel] != stack || len(data) == 0 || !utf8.Valid(data) || slices.Contains(data, 0)
}

// This method converts the use of a secret or a config to the format of a Compose file. The
// parameter `key` is the object's key in the file. The parameter `path` is the default target,
// which the file can omit.
func (r reference) in(key, path string) composeUse {
	use := composeUse{Source: key, Target: r.File.Name}
	if r.ConfigName != "" && !strings.HasPrefix(use.Target, "/") {
		use.Target = "/" + use.Target
	}
	if use.Target == path {
		use.Target = ""
	}
	if r.File.UID != "0" {
		use.UID = r.File.UID
	}
	if r.File.GID != "0" {
		use.GID = r.File.GID
	}
	if r.File.Mode != 0o444 {
		use.Mode = fmt.Sprintf("%#o", r.File.Mode)
	}
	return use
}
