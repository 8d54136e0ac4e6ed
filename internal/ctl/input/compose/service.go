package compose

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/go-units"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/model/logdriver"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

type serviceConverter struct {
	*converter
	key  string
	at   *entry // where the files define the service
	path string // of the service in the request, such as spec.services[2]
	from *types.ServiceConfig
	spec *warrenv1.ServiceSpec
	// sources are the items of volumes_from whose mounts the spec does not have yet.
	sources []source
}

// service adds a service to the stack, or a schedule.
func (c *converter) service(key string, from *types.ServiceConfig) {
	s := &serviceConverter{
		converter: c, key: key, at: c.root.at("services", key), path: fmt.Sprintf("spec.services[%d]", len(c.stack.Spec.Services)), from: from,
		spec: &warrenv1.ServiceSpec{Name: c.services[key], Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{}}},
	}
	schedule := s.schedule()
	if schedule == nil {
		c.stack.Spec.Services = append(c.stack.Spec.Services, s.spec)
	}
	s.positions()
	s.container()
	s.rights()
	s.environment()
	s.mounts()
	s.secrets()
	s.resources()
	s.attachments()
	s.sharing()
	s.ports()
	s.internalPorts()
	s.externalLinks()
	s.apiSocket()
	s.health()
	s.logging()
	s.hooks()
	s.noteCutCommands()
	s.deploy()
	if schedule != nil {
		s.runAsJob()
	} else if s.spec.GetReplicated() != nil {
		c.stack.Spec.ReplicasInFiles[s.spec.GetName()] = from.Scale != nil || from.Deploy != nil && from.Deploy.Replicas != nil
	}
	s.restart()
	s.dependencies()
	s.extension()
	s.backup()
	s.autoUpdate()
	s.alerts()
	s.routes()
	s.routeSecrets()
	s.order()
	s.spec.Task.Limits, s.spec.Task.Reservations = orNil(s.spec.Task.Limits), orNil(s.spec.Task.Reservations)
	if schedule != nil {
		s.finishSchedule(schedule)
	}
	s.check()
}

// check reports the values of the spec that cannot work on any node.
func (s *serviceConverter) check() {
	if e := inputlimit.FindExcess(s.spec); e != nil {
		field := s.path + "." + e.Field
		at, key := s.stack.Position(field), cmp.Or(nearest(s.stack.keys, field), e.Field)
		if len(s.from.Tmpfs) > len(s.from.Volumes) && e.Field == "task.container.mounts" {
			at, key = s.at.near("tmpfs"), "tmpfs" // both keys add mounts
		}
		if key == "networks" && strings.HasSuffix(e.Field, ".aliases") {
			key += ": aliases"
		}
		s.wrong(at, "%s: %s", key, e.Text())
		return
	}
	for _, p := range specs.Check(s.spec) {
		field := s.path + "." + p.Field
		s.wrong(s.stack.Position(field), "%s", s.stack.Describe(field, p.Message))
	}
}

// orNil returns nil for a message without content. In a task's template, an empty message would
// differ from a missing one.
func orNil[M interface {
	comparable
	proto.Message
}](m M) M {
	if none := *new(M); m == none || proto.Size(m) == 0 {
		return none
	}
	return m
}

// positions records the line of each key that sets exactly one field of the spec. If the value of
// the key is a list, it also records the line of each item.
func (s *serviceConverter) positions() {
	s.stack.fields[s.path] = s.at.near()
	for _, key := range Keys {
		below, ok := strings.CutPrefix(key.Path, "services.*.")
		if !ok || key.Field == "" {
			continue
		}
		e := s.at.at(strings.Split(below, ".")...)
		if e == nil {
			continue
		}
		field := s.path + "." + key.Field
		s.stack.fields[field], s.stack.keys[field] = e.Position, below
		for i, item := range e.items {
			s.stack.fields[fmt.Sprintf("%s[%d]", field, i)] = item.Position
		}
	}
}

// wrong adds a problem with a key of the service.
func (s *serviceConverter) wrong(at Position, format string, args ...any) {
	s.problem(at, "service %s: %s", s.key, fmt.Sprintf(format, args...))
}

func (s *serviceConverter) container() {
	c, to := s.from, s.spec.GetTask().GetContainer()
	for _, key := range Keys {
		if key.set != nil && !s.turnedOff(key.Name()) {
			key.set(to, c)
		}
	}
	to.Hostname = strings.TrimSuffix(to.Hostname, ".") // as in mail.${DOMAIN}; in DNS, both forms are the same name
	s.build()
	to.Image = c.Image
	if c.Image == "" && (!s.damaged || s.at.at("image") != nil) {
		if c.Build != nil {
			s.stack.fields[s.path+".task.container.image"] = s.at.near("build")
			remedy := "deploy with --build, which builds the image and sends it to the cluster"
			if s.options.FromGit {
				remedy = "let CI build and push the image, and write image: " + s.options.Name + "/" + c.Name + ":${WARREN_COMMIT}"
			}
			s.wrong(s.at.near("build"), "it has build, but no image: %s", remedy)
		} else {
			s.wrong(s.at.near("image"), "it has no image")
		}
	}
	to.Command, to.Args = c.Entrypoint, c.Command
	if c.Entrypoint != nil && len(c.Entrypoint) == 0 || slices.Equal(c.Entrypoint, []string{""}) { // the image's entrypoint does not run
		to.Command, to.Args = c.Command, nil
		if len(c.Command) == 0 {
			s.wrong(s.at.near("entrypoint"), "the entrypoint is empty: name the program in command")
		}
	}
	to.Labels = s.labels(c.Labels)
	for _, host := range slices.Sorted(maps.Keys(c.ExtraHosts)) {
		for _, address := range c.ExtraHosts[host] {
			to.Hosts = append(to.Hosts, &warrenv1.HostEntry{Name: host, Address: address})
		}
	}
	search := slices.DeleteFunc(slices.Clone(c.DNSSearch), func(domain string) bool { return domain == "" }) // from a variable
	to.Dns = orNil(&warrenv1.DnsConfig{Servers: c.DNS, Search: search, Options: c.DNSOpts})
	if c.Platform != "" && c.Platform != "linux" {
		s.spec.Placement = &warrenv1.Placement{Platforms: []string{specflags.Platform(c.Platform)}}
	}
}

func asDuration(d *types.Duration) *durationpb.Duration {
	if d == nil {
		return nil
	}
	return durationpb.New(time.Duration(*d))
}

// someDuration converts a duration. It returns nil for 0, which stands for the default in Compose
// files.
func someDuration(d *types.Duration) *durationpb.Duration {
	if d == nil || *d == 0 {
		return nil
	}
	return asDuration(d)
}

// rights converts kernel parameters, resource limits of processes, and devices.
func (s *serviceConverter) rights() {
	c, to := s.from, s.spec.GetTask().GetContainer()
	if len(c.Sysctls) > 0 {
		to.Sysctls = c.Sysctls
	}
	for _, name := range slices.Sorted(maps.Keys(c.Ulimits)) {
		limit := c.Ulimits[name]
		soft, hard := limit.Soft, limit.Hard
		if limit.Single != 0 {
			soft, hard = limit.Single, limit.Single
		}
		to.Ulimits = append(to.Ulimits, &warrenv1.Ulimit{Name: strings.ToLower(name), Soft: int64(soft), Hard: int64(hard)})
	}
	for _, option := range c.SecurityOpt {
		at := s.at.at("security_opt").item(option)
		switch name, value, _ := strings.Cut(strings.Replace(option, ":", "=", 1), "="); {
		case name == "no-new-privileges":
			to.NoNewPrivileges = value != "false"
		case name == "seccomp" && value == "unconfined":
			to.Seccomp = warrenv1.SeccompProfile_SECCOMP_PROFILE_UNCONFINED
		case name == "apparmor" && value == "docker-default", name == "seccomp" && value == "builtin": // the defaults
		case name == "systempaths" && value == "unconfined" && c.Privileged: // a part of privileged
		case name == "label":
			s.note(at, "security_opt", "%s is ignored: SELinux does not confine Warren's containers", option)
		case name == "apparmor" && value == "unconfined":
			s.note(at, "security_opt", "%s is ignored: to turn off AppArmor, add seccomp=unconfined, which turns off both", option)
		case name == "seccomp", name == "apparmor":
			s.refuse(at, "security_opt", "security_opt: "+option,
				"tasks have Docker's default profiles or none: remove it, or write seccomp=unconfined if the program needs more rights")
		default:
			s.refuse(at, "security_opt", "security_opt: "+option, "only no-new-privileges and seccomp=unconfined are known: remove it")
		}
	}
	for _, device := range c.Devices {
		at := s.at.at("devices").item(device.Source)
		if kind, name, ok := strings.Cut(device.Source, "="); ok && !strings.HasPrefix(device.Source, "/") {
			switch {
			case name == "all":
				s.reserveDevices(kind, -1)
			case s.ignores("devices"):
				s.refuse(at, "devices", device.Source, "")
			default:
				s.note(at, "devices", "the task gets a device of the kind %s, but Warren chooses which one", kind)
				s.reserveDevices(kind, 1)
			}
			continue
		}
		target, permissions := device.Target, device.Permissions
		if target == device.Source {
			target = ""
		}
		if permissions == "rwm" {
			permissions = ""
		}
		s.stack.fields[fmt.Sprintf("%s.task.container.devices[%d]", s.path, len(to.Devices))] = at
		to.Devices = append(to.Devices, &warrenv1.Device{Source: device.Source, Target: target, Permissions: permissions})
	}
}

// swarmTemplate matches the templates that Docker Swarm replaces in environment variables. There, it
// accepts Go's template language, such as {{if eq .Task.Slot 1}}.
var swarmTemplate = regexp.MustCompile(`\{\{[^{}]*\.(?:Service|Task|Node)\.[^{}]*\}\}`)

func (s *serviceConverter) environment() {
	list := s.at.at("environment")
	to := s.spec.GetTask().GetContainer()
	for _, key := range slices.Sorted(maps.Keys(s.from.Environment)) {
		value := s.from.Environment[key]
		if value == nil {
			s.note(list.item(key), key, "the variable %s is not set, so the containers do not have it", key)
			continue
		}
		kept, _ := specs.Names{}.Expand(*value) // specs.Check reports the error
		if template := swarmTemplate.FindString(kept); template != "" {
			s.note(list.item(key), key, "the containers receive %s in %s as it is written, because Warren replaces only single names such as {{.Task.Slot}} there: use a config with template_driver: golang, or let the program choose", template, key)
		}
		s.stack.fields[fmt.Sprintf("%s.task.container.env[%d]", s.path, len(to.Env))] = list.item(key)
		to.Env = append(to.Env, key+"="+*value)
	}
}

func (s *serviceConverter) mounts() {
	list := s.at.at("volumes")
	for i, v := range s.from.Volumes {
		at := list.item(v.Target)
		m := &warrenv1.Mount{Source: v.Source, Target: v.Target, ReadOnly: v.ReadOnly}
		switch v.Type {
		case types.VolumeTypeBind:
			m.Type = warrenv1.MountType_MOUNT_TYPE_BIND
			if v.Bind != nil {
				s.propagation(at, v.Bind.Propagation)
			}
			if clean := path.Clean(v.Source); specs.IsDockerSocket(clean) { // files for Windows begin it with two slashes
				s.from.Volumes[i].Source = clean
			}
			m.Source = s.bindSource(at, &s.from.Volumes[i])
		case types.VolumeTypeTmpfs:
			m.Type, m.Source = warrenv1.MountType_MOUNT_TYPE_TMPFS, ""
			if v.Tmpfs != nil {
				m.TmpfsSizeBytes, m.TmpfsMode = int64(v.Tmpfs.Size), v.Tmpfs.Mode
			}
		case types.VolumeTypeVolume:
			m.Type = warrenv1.MountType_MOUNT_TYPE_VOLUME
			s.volume(at, m, v)
		default:
			s.refuse(at, "volumes.type", "type: "+v.Type, "use volume, bind or tmpfs")
			continue
		}
		s.mount(at, m)
	}
	for _, text := range s.from.Tmpfs {
		target, options, _ := strings.Cut(text, ":")
		at := s.at.at("tmpfs").item(target)
		m := &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_TMPFS, Target: target}
		for option := range strings.SplitSeq(options, ",") {
			s.tmpfsOption(at, m, option)
		}
		s.mount(at, m)
	}
}

// propagation reports a propagation other than rprivate, which all bind mounts have. If the program cannot
// mount file systems, shared has the same meaning as slave.
func (s *serviceConverter) propagation(at Position, mode string) {
	mounts := s.from.Privileged || slices.ContainsFunc(s.from.CapAdd, func(name string) bool {
		return slices.Contains([]string{"SYS_ADMIN", "CAP_SYS_ADMIN", "ALL"}, strings.ToUpper(name))
	})
	switch shared := strings.HasSuffix(mode, "shared"); {
	case shared && mounts:
		s.refuse(at, "volumes.bind.propagation", "the propagation "+mode,
			"file systems that the program mounts do not appear on the node: mount them there")
	case shared || strings.HasSuffix(mode, "slave"):
		s.note(at, "volumes.bind.propagation", "the propagation %s is ignored: file systems that the node mounts later "+
			"appear only after a restart of the service", mode)
	}
}

func (s *serviceConverter) mount(at Position, m *warrenv1.Mount) {
	to := s.spec.GetTask().GetContainer()
	s.stack.fields[fmt.Sprintf("%s.task.container.mounts[%d]", s.path, len(to.Mounts))] = at
	to.Mounts = append(to.Mounts, m)
}

func (s *serviceConverter) tmpfsOption(at Position, m *warrenv1.Mount, option string) {
	key, value, _ := strings.Cut(option, "=")
	var err error
	switch key {
	case "size":
		m.TmpfsSizeBytes, err = units.RAMInBytes(value)
	case "mode":
		m.TmpfsMode, err = specflags.ParseMode(value)
	case "ro":
		m.ReadOnly = true
	case "", "rw", "noexec", "nosuid", "nodev":
	case "noatime", "nodiratime", "relatime", "strictatime":
		s.note(at, "tmpfs", "the option %s is ignored: it only chooses when the access times of files are updated", option)
	case "exec", "suid", "dev", "uid", "gid":
		if problem := specs.TmpfsOption(option); problem != "" {
			s.wrong(at, "%s", problem)
			return
		}
		m.TmpfsOptions = append(m.TmpfsOptions, option)
	default:
		s.refuse(at, "tmpfs", "the option "+option, "a tmpfs has only the options size, mode, uid, gid, exec, suid and dev")
	}
	if err != nil {
		s.wrong(at, "%s is wrong: write for example size=64m,mode=1777", option)
	}
}

func (s *serviceConverter) volume(at Position, m *warrenv1.Mount, v types.ServiceVolumeConfig) {
	mount := &warrenv1.VolumeMount{}
	if v.Volume != nil {
		mount.NoCopy, mount.Subpath = v.Volume.NoCopy, v.Volume.Subpath
		if len(v.Volume.Labels) > 0 {
			mount.Labels = v.Volume.Labels
		}
	}
	if v.Source != "" {
		declared, ok := s.stack.project.Volumes[v.Source]
		switch {
		case strings.Contains(v.Source, "/") && !strings.ContainsAny(v.Source[:1], "/~."):
			s.wrong(at, "%s is a path, but a volume has a name: for a folder beside the Compose file, write ./%[1]s", v.Source)
		case strings.ContainsAny(v.Source, "/~"):
			s.wrong(at, "%s is a path, but a volume has a name: to mount a folder of the node, write type: bind", v.Source)
		case !ok:
			s.wrong(at, "the volume %s is not declared: add %[1]s: below the top-level key volumes", v.Source)
		}
		m.Source, mount.Options = cmp.Or(declared.Name, v.Source), declared.DriverOpts
		if strings.Contains(m.Source, "{{") {
			mount.Labels = s.labels(declared.Labels)
		}
	}
	m.Volume = orNil(mount)
}

func (s *serviceConverter) secrets() {
	secrets, configs := s.at.at("secrets"), s.at.at("configs")
	for _, use := range s.from.Secrets {
		declared, ok := s.stack.project.Secrets[use.Source]
		s.secretUse(warrenv1.SecretKind_SECRET_KIND_SECRET, secrets.item(use.Source), types.FileReferenceConfig(use), declared.Name, ok)
	}
	for _, use := range s.from.Configs {
		declared, ok := s.stack.project.Configs[use.Source]
		s.secretUse(warrenv1.SecretKind_SECRET_KIND_CONFIG, configs.item(use.Source), types.FileReferenceConfig(use), declared.Name, ok)
	}
}

func (s *serviceConverter) secretUse(kind warrenv1.SecretKind, at Position, use types.FileReferenceConfig, name string, declared bool) {
	what := specs.SecretKindName(kind)
	if !declared {
		s.wrong(at, "the %s %s is not declared: add it below the top-level key %[1]ss", what, use.Source)
		return
	}
	// If the file names no target, the path in the container contains the short name of the secret,
	// such as key, and not its full name, such as shop_key.
	u := &warrenv1.SecretUse{Kind: kind, Name: name, Target: cmp.Or(use.Target, use.Source)}
	if kind == warrenv1.SecretKind_SECRET_KIND_SECRET {
		u.Target = strings.TrimPrefix(u.Target, "/run/secrets/")
	}
	for id, to := range map[*string]*uint32{&use.UID: &u.Uid, &use.GID: &u.Gid} {
		n, err := strconv.ParseUint(cmp.Or(*id, "0"), 10, 32)
		if err != nil {
			s.wrong(at, "%s %s: %q is not the number of a user or group", what, use.Source, *id)
		}
		*to = uint32(n)
	}
	if use.Mode != nil {
		u.Mode = uint32(*use.Mode)
		if *use.Mode < 0 || *use.Mode > 0o777 {
			s.wrong(at, "%s %s: the mode must be permission bits in octal, such as 0400", what, use.Source)
		}
	}
	to := s.spec.GetTask().GetContainer()
	s.stack.fields[fmt.Sprintf("%s.task.container.secrets[%d]", s.path, len(to.Secrets))] = at
	to.Secrets = append(to.Secrets, u)
}

func (s *serviceConverter) resources() {
	c, task := s.from, s.spec.GetTask()
	limits, reserved := task.GetLimits(), task.GetReservations()
	if limits == nil {
		limits = &warrenv1.Resources{}
	}
	if reserved == nil {
		reserved = &warrenv1.Resources{}
	}
	task.Limits, task.Reservations = limits, reserved
	limits.NanoCpus, limits.MemoryBytes = s.processors(c.CPUS, "cpus"), int64(c.MemLimit)
	limits.MemorySwapBytes, limits.Pids = int64(c.MemSwapLimit), max(c.PidsLimit, 0)
	reserved.MemoryBytes = int64(c.MemReservation)
	if l := c.Deploy; c.MemSwapLimit > 0 && c.MemLimit == 0 && (l == nil || l.Resources.Limits == nil || l.Resources.Limits.MemoryBytes == 0) {
		s.wrong(s.at.near("memswap_limit"), "memswap_limit is the limit of memory and swap together, and needs a limit of memory too: add mem_limit")
	}
	limits.NanoCpus = cmp.Or(limits.NanoCpus, s.cpuQuota())
	for _, device := range c.Gpus {
		s.gpus(s.at.near("gpus"), device)
	}
	defer s.runtime() // after all other keys that reserve GPUs
	if c.Deploy == nil {
		return
	}
	if l := c.Deploy.Resources.Limits; l != nil {
		limits.NanoCpus = cmp.Or(s.processors(float32(l.NanoCPUs), "deploy", "resources", "limits", "cpus"), limits.NanoCpus)
		limits.MemoryBytes = cmp.Or(int64(l.MemoryBytes), limits.MemoryBytes)
		limits.Pids = cmp.Or(max(l.Pids, 0), limits.Pids)
	}
	if r := c.Deploy.Resources.Reservations; r != nil {
		reserved.NanoCpus = s.processors(float32(r.NanoCPUs), "deploy", "resources", "reservations", "cpus")
		reserved.MemoryBytes = cmp.Or(int64(r.MemoryBytes), reserved.MemoryBytes)
		for _, device := range r.Devices {
			s.gpus(s.at.near("deploy", "resources", "reservations", "devices"), device)
		}
		for _, generic := range r.GenericResources {
			if d := generic.DiscreteResourceSpec; d != nil {
				s.reserveDevices(d.Kind, d.Value)
			}
		}
	}
}

// processors converts a number of processors without the rounding errors of float32.
func (s *serviceConverter) processors(n float32, path ...string) int64 {
	var cpus specflags.CPUs
	if err := cpus.UnmarshalText([]byte(strconv.FormatFloat(float64(n), 'f', -1, 32))); err != nil {
		s.wrong(s.at.near(path...), "%s", err)
	}
	return int64(cpus)
}

// vendors contains the CDI kind of the GPUs of each driver.
var vendors = map[string]string{"": "gpu", "nvidia": "nvidia.com/gpu", "amd": "amd.com/gpu", "intel": "intel.com/gpu", "cdi": "gpu"}

// nvidiaCapabilities are the capabilities other than gpu for which Docker uses NVIDIA's driver.
var nvidiaCapabilities = []string{"nvidia", "compute", "compat32", "graphics", "utility", "video", "display"}

func (s *serviceConverter) gpus(at Position, device types.DeviceRequest) {
	kind, ok := vendors[device.Driver]
	if !ok {
		s.refuse(at, "devices.driver", "driver: "+device.Driver, "use nvidia, amd or intel, or name the kind in generic_resources")
		return
	}
	isGPU := func(capability string) bool {
		return capability == "gpu" || slices.Contains(nvidiaCapabilities, capability)
	}
	if len(device.Capabilities) > 0 && !slices.ContainsFunc(device.Capabilities, isGPU) {
		s.refuse(at, "devices.capabilities", fmt.Sprintf("capabilities: %s", device.Capabilities), "only devices with the capability gpu are known: name the kind of others in generic_resources")
		return
	}
	// If the file has neither a count nor device_ids, compose-go sets the count to -1, which means
	// all devices. If the file has device_ids, the count is 0. The task then gets as many devices
	// as device_ids names.
	s.reserveDevices(kind, cmp.Or(int64(device.Count), int64(len(device.IDs))))
}

func (s *serviceConverter) reserveDevices(kind string, count int64) {
	task := s.spec.GetTask()
	if task.GetReservations() == nil {
		task.Reservations = &warrenv1.Resources{}
	}
	if task.Reservations.Devices == nil {
		task.Reservations.Devices = map[string]int64{}
	}
	if before := task.Reservations.Devices[kind]; before < 0 || count < 0 {
		task.Reservations.Devices[kind] = -1
	} else {
		task.Reservations.Devices[kind] = before + count
	}
}

// networkModes contains the network modes by their names in Compose files. In stack files for
// Swarm, the mode host is written as an external network with the name host.
var networkModes = map[string]warrenv1.NetworkMode{
	"host": warrenv1.NetworkMode_NETWORK_MODE_HOST,
	"none": warrenv1.NetworkMode_NETWORK_MODE_NONE,
}

// isAlias reports whether NetworkAttachment accepts a text as an alias.
func isAlias(text string) bool {
	return len(text) <= 253 && !slices.ContainsFunc(strings.Split(text, "."), func(part string) bool { return !specs.IsName(part) })
}

func (s *serviceConverter) attachments() {
	c, task := s.from, s.spec.GetTask()
	switch mode := c.NetworkMode; {
	case networkModes[mode] != 0:
		task.Network = networkModes[mode]
		return
	case namesProvider(mode):
		task.Network = warrenv1.NetworkMode_NETWORK_MODE_SERVICE
		return
	case mode != "" && mode != "bridge" && mode != "default":
		s.refuse(s.at.near("network_mode"), "network_mode", "network_mode: "+mode, "use host, none, bridge or service:NAME, or name the network below networks")
		return
	}
	for _, key := range c.NetworksByPriority() {
		at := s.at.at("networks").item(key)
		network, ok := s.networks[key]
		switch {
		case !ok:
			s.wrong(at, "the network %s is not declared: add %[1]s: below the top-level key networks", key)
			continue
		case network == "bridge" || networkModes[network] != 0 && len(c.Networks) > 1:
			if networkModes[network] != 0 {
				s.wrong(at, "the network %s cannot be combined with other networks: keep one of them", network)
			}
			continue
		case networkModes[network] != 0:
			task.Network = networkModes[network]
			continue
		}
		attachment := &warrenv1.NetworkAttachment{Network: network}
		config := c.Networks[key]
		var names []string
		if config.ServiceNameAliasEnabled() {
			names = append(names, s.key)
		}
		names = append(names, s.from.ContainerName)
		if config != nil {
			names = append(names, config.Aliases...)
			attachment.Addresses = s.fixedAddresses(key, config)
		}
		for _, name := range append(names, s.links[s.key]...) {
			lower := strings.ToLower(name) // DNS ignores upper and lower case
			switch {
			case lower == "" || lower == s.spec.GetName() || slices.Contains(attachment.Aliases, lower):
			case isAlias(lower):
				attachment.Aliases = append(attachment.Aliases, lower)
			default:
				s.note(at, name, "%s cannot be a name of the service, because names consist of a-z, 0-9 and - _ ., "+
					"and each part between dots starts and ends with a letter or digit", name)
			}
		}
		s.stack.fields[fmt.Sprintf("%s.networks[%d]", s.path, len(s.spec.Networks))] = at
		s.spec.Networks = append(s.spec.Networks, attachment)
	}
}

func (s *serviceConverter) ports() {
	if !s.canPublish() {
		return
	}
	list := s.at.at("ports")
	for i, p := range s.from.Ports {
		target := strconv.FormatUint(uint64(p.Target), 10)
		at := list.item(cmp.Or(p.Published, target))
		protocol, ok := map[string]warrenv1.Protocol{
			"": warrenv1.Protocol_PROTOCOL_TCP, "tcp": warrenv1.Protocol_PROTOCOL_TCP, "udp": warrenv1.Protocol_PROTOCOL_UDP,
		}[strings.ToLower(p.Protocol)]
		if !ok {
			s.refuse(at, "ports.protocol", "protocol: "+p.Protocol, "Warren publishes only tcp and udp; for others, use network_mode: host")
			continue
		}
		first, _, isRange := strings.Cut(p.Published, "-")
		published, err := strconv.ParseUint(cmp.Or(first, "0"), 10, 16)
		if err != nil {
			s.wrong(at, "the published port is %s, but must be a number from 1 to 65535: write for example 8080:%s", p.Published, target)
			continue
		}
		if isRange { // Docker gives each container of the service one port of the range
			s.note(at, "ports", "of the range %s, only the port %s is published: it leads to all tasks of the service", p.Published, first)
		}
		port := &warrenv1.PortSpec{Name: p.Name, Protocol: protocol, Target: p.Target, Published: uint32(published), Address: p.HostIP}
		if address, err := netip.ParseAddr(p.HostIP); err == nil && address.IsUnspecified() {
			port.Address = ""
			// With Docker, a port on all addresses may need two lines: for 0.0.0.0 and for [::].
			if slices.ContainsFunc(s.from.Ports[:i], func(other types.ServicePortConfig) bool { return samePort(other, p) }) {
				continue
			}
		}
		if own, is := p.Extensions["x-warren"].(map[string]any); is {
			text := fmt.Sprint(own["client-address"])
			if port.ClientAddress, err = specflags.ParseClientAddress(text); err != nil || len(own) != 1 {
				s.wrong(at, "x-warren of a port has one key: client-address: real or node")
				continue
			}
		}
		if p.Mode == "host" {
			s.stack.fields[fmt.Sprintf("%s.task.host_ports[%d]", s.path, len(s.spec.Task.HostPorts))] = at
			s.spec.Task.HostPorts = append(s.spec.Task.HostPorts, port)
			continue
		}
		if s.spec.Endpoint == nil {
			s.spec.Endpoint = &warrenv1.EndpointSpec{}
		}
		s.stack.fields[fmt.Sprintf("%s.endpoint.ports[%d]", s.path, len(s.spec.Endpoint.Ports))] = at
		s.spec.Endpoint.Ports = append(s.spec.Endpoint.Ports, port)
	}
}

// samePort reports whether two ports differ only in the way in which they name all addresses.
func samePort(a, b types.ServicePortConfig) bool {
	return len(b.Extensions) == 0 && a.Target == b.Target && a.Published == b.Published && cmp.Or(a.Protocol, "tcp") == cmp.Or(b.Protocol, "tcp") && a.Mode == b.Mode &&
		!specs.PortAddress(a.HostIP).IsValid() && !specs.PortAddress(b.HostIP).IsValid()
}

func (s *serviceConverter) health() {
	from := s.from.HealthCheck
	if from == nil {
		return
	}
	to := &warrenv1.HealthCheck{
		Interval: someDuration(from.Interval), Timeout: someDuration(from.Timeout),
		StartPeriod: someDuration(from.StartPeriod), StartInterval: someDuration(from.StartInterval),
	}
	if from.Retries != nil {
		const mostRetries = 1000 // the limit of HealthCheck.retries
		if to.Retries = uint32(min(*from.Retries, mostRetries)); *from.Retries > mostRetries {
			s.note(s.at.near("healthcheck", "retries"), "healthcheck.retries",
				"a task is unhealthy after %d failed checks, which is the limit of retries: use start_period for a slow start", mostRetries)
		}
	}
	switch test := from.Test; {
	case from.Disable || len(test) > 0 && test[0] == "NONE":
		to = &warrenv1.HealthCheck{Disabled: true}
	case len(test) == 0: // the image's own test, with these times
	case len(test) > 1 && test[0] == "CMD":
		to.Probe = &warrenv1.HealthCheck_Exec{Exec: &warrenv1.ExecProbe{Command: test[1:]}}
	case len(test) > 1 && test[0] == "CMD-SHELL":
		if len(test) > 2 { // as in Docker, the shell runs only the first text: see cmdProbe.run in moby/daemon/health.go
			s.note(s.at.near("healthcheck", "test"), "healthcheck.test", "service %s: the health check runs only %q, because the other words after CMD-SHELL have no effect: write the command as one text", s.key, test[1])
		}
		to.Probe = &warrenv1.HealthCheck_Exec{Exec: &warrenv1.ExecProbe{Command: test[1:2], Shell: true}}
	default:
		s.wrong(s.at.near("healthcheck", "test"), "the test must be one text, or a list that begins with CMD, followed by the program and its arguments")
	}
	s.spec.Task.Health = orNil(to)
}

func (s *serviceConverter) logging() {
	from := s.from.Logging
	if from == nil {
		return
	}
	log := &warrenv1.LogOptions{}
	switch from.Driver {
	case "", "json-file", "local":
	case "none":
		s.spec.Task.Log = &warrenv1.LogOptions{Driver: warrenv1.LogDriver_LOG_DRIVER_NONE}
		return
	default:
		driver, ok := logdriver.ByName(from.Driver)
		if !ok {
			s.refuse(s.at.near("logging", "driver"), "logging.driver", "driver: "+from.Driver,
				"nodes send the output with the drivers "+strings.Join(logdriver.Names(), ", ")+"; they also keep it in files, which `warrenctl logs` reads, and which a collector can read as a global service")
			return
		}
		log.Driver = driver
	}
	for _, option := range slices.Sorted(maps.Keys(from.Options)) {
		at, value := s.at.near("logging", "options", option), from.Options[option]
		if field := specflags.LogOption(option); field.Path != "task.log.options" {
			path := s.path + "." + field.Path // errors about the value then name the option
			s.stack.fields[path], s.stack.keys[path] = at, "logging.options."+option
			if err := field.Set(s.spec, value); err != nil {
				s.wrong(at, "%s is %q, which is not valid: write for example max-size: 10m and max-file: \"3\"", option, value)
			}
			continue
		}
		why := logdriver.Unused(log.GetDriver(), option)
		if !logdriver.Forwards(log.GetDriver()) {
			why = "`warrenctl logs` shows the service and the node of each line"
		}
		if why != "" {
			s.note(at, "logging.options."+option, "logging.options.%s is ignored: %s", option, why)
			continue
		}
		if log.Options == nil {
			log.Options = map[string]string{}
		}
		log.Options[option] = value
	}
	for _, err := range logdriver.Check(log.GetDriver(), log.GetOptions()) {
		s.wrong(s.at.near("logging", "options"), "%v", err)
	}
	if logdriver.Forwards(log.GetDriver()) {
		proto.Merge(log, s.spec.GetTask().GetLog()) // the limits of the files
		s.spec.Task.Log = log
	}
}
