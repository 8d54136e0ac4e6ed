package compose

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Use is how Warren treats a key.
type Use uint8

// The uses of a key.
const (
	Applied Use = iota
	// Ignored keys have no effect in Warren, and do no harm. Load returns a note about them.
	Ignored
	// Refused keys ask for something that Warren does not have. Options.Ignore turns the error into
	// a note.
	Refused
)

// Key is a key of the Compose specification.
type Key struct {
	// Path is the path of the key. In the path, * stands for any name, and [] for any item of a
	// list.
	Path string
	Use  Use
	// Field is the field of a ServiceSpec that the key sets, if it is only one.
	Field string
	// Text depends on Use. For an ignored key, it explains why Warren can ignore the key without
	// harm. For a refused key, it explains what to write instead. For an applied key, it describes
	// what is special.
	Text string
	// Same contains the values that describe what Warren does anyway. These values need no note and
	// no error.
	Same []string

	// set copies the value to the field, if the value needs no other change.
	set func(to *warrenv1.ContainerSpec, from *types.ServiceConfig)
	// format returns what is wrong with a scalar value, or "".
	format func(any) string
	// number parses the text of a scalar that compose-go would read as another number.
	number func(string) (uint32, error)
}

// Name returns the path of the key without the section and the names that users choose, such as
// deploy.mode for services.*.deploy.mode. Options.Ignore contains such names.
func (k Key) Name() string {
	parts := strings.Split(k.Path, ".")
	if len(parts) > 2 && parts[1] == "*" {
		parts = parts[2:]
	}
	return strings.Join(slices.DeleteFunc(parts, func(p string) bool { return p == "*" || p == "[]" }), ".")
}

// buildKey is the path of the key that says how to build an image.
const buildKey = "services.*.build"

const permissionBits = "octal, with or without the zero: `0400` or `400`. The decimal numbers that `docker stack config` prints work too"

// Keys contains the keys of the Compose specification. It leaves out keys inside an ignored or
// refused key: they are ignored or refused, too.
var Keys = []Key{
	{Path: "version", Use: Ignored, Text: "Warren reads all versions of the format"},
	{Path: "name", Text: "the name of the stack, if the command gives none"},
	{Path: "x-warren", Text: "alerts: [ops] sends [messages](../alerts.md) about problems of the stack only to these receivers. A service can have its own below its x-warren"},
	{Path: "include"},
	{Path: "include.[].path"},
	{Path: "include.[].project_directory"},
	{Path: "include.[].env_file"},
	{Path: "services"},
	{Path: "networks"},
	{Path: "volumes"},
	{Path: "secrets"},
	{Path: "configs"},
	{Path: "jobs", Use: Refused, Text: "write a service with deploy.mode: replicated-job"},
	{Path: "models", Use: Refused, Text: "run the model as a service, and give its address to the others in environment"},

	// Keys for the program and its environment.
	{Path: "services.*.image", Field: "task.container.image"},
	{Path: buildKey, Use: Ignored, Text: "Warren runs the image that the key image names. With `stack deploy --build`, it builds this image first"},
	{Path: "services.*.platform", Field: "placement.platforms"},
	{Path: "services.*.pull_policy", Use: Ignored, Text: "nodes pull images that they do not have, and all tasks of a revision run the same digest"},
	{Path: "services.*.pull_refresh_after", Use: Ignored, Text: "each deploy looks up the current digest of the image"},
	{Path: "services.*.entrypoint", Field: "task.container.command", format: commandLine},
	{Path: "services.*.command", Field: "task.container.args", format: commandLine},
	{Path: "services.*.environment", Field: "task.container.env"},
	{Path: "services.*.environment.[]", format: variable},
	{Path: "services.*.env_file", Text: "read by warrenctl"},
	{Path: "services.*.env_file.[].path"},
	{Path: "services.*.env_file.[].required"},
	{Path: "services.*.env_file.[].format", Text: "raw is the only one"},
	{Path: "services.*.working_dir", Field: "task.container.workdir", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.Workdir = c.WorkingDir }},
	{Path: "services.*.user", Field: "task.container.user", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.User = c.User }},
	{Path: "services.*.group_add", Field: "task.container.groups", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.Groups = c.GroupAdd }},
	{Path: "services.*.hostname", Field: "task.container.hostname", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.Hostname = c.Hostname }},
	{Path: "services.*.domainname", Use: Refused, Text: "write the whole name in hostname"},
	{Path: "services.*.init", Field: "task.container.init", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.Init = c.Init != nil && *c.Init }},
	{Path: "services.*.tty", Field: "task.container.tty", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.Tty = c.Tty }},
	{Path: "services.*.stdin_open", Field: "task.container.stdin", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.Stdin = c.StdinOpen }},
	{Path: "services.*.attach", Use: Ignored, Text: "`warrenctl stack logs` shows the output of all services"},
	{Path: "services.*.labels", Field: "task.container.labels", Text: "labels of the containers; those of the service are in deploy.labels"},
	{Path: "services.*.label_file"},
	{Path: "services.*.annotations", Use: Ignored, Text: "only other container runtimes than runc read annotations"},
	{Path: "services.*.container_name", Use: Ignored, Text: "a service can have several containers; the name is an alias of the service on its networks"},
	{Path: "services.*.stop_signal", Field: "task.container.stop_signal", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) {
		to.StopSignal = strings.ToUpper(c.StopSignal)
	}},
	{Path: "services.*.stop_grace_period", Field: "task.container.stop_grace_period", format: duration, set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) {
		to.StopGracePeriod = asDuration(c.StopGracePeriod)
	}},
	{Path: "services.*.read_only", Field: "task.container.read_only", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.ReadOnly = c.ReadOnly }},
	{Path: "services.*.extends"},
	{Path: "services.*.extends.file"},
	{Path: "services.*.extends.service"},
	{Path: "services.*.profiles", Text: "services with other profiles than those of the command are left out"},
	{Path: "services.*.develop", Use: Ignored, Text: "only `docker compose watch` uses it"},
	{Path: "services.*.provider", Use: Refused, Text: "create the resource with its own tool, and give its address in environment"},
	{Path: "services.*.models", Use: Refused, Text: "run the model as a service, and give its address in environment"},
	{Path: "services.*.use_api_socket", Use: Refused, Text: "mount the socket that the program needs in volumes"},
	{Path: "services.*.pre_start", Field: "task.pre_start", Text: "a [step](../hooks.md) has the keys of a service's container, but shares networks, dns, logging, platform and reservations with the service"},
	{Path: "services.*.pre_start.[].per_replica"},
	{Path: "services.*.post_start", Field: "task.post_start", Text: "the task serves only after these [hooks](../hooks.md) have succeeded"},
	{Path: "services.*.post_start.[].command", format: commandLine},
	{Path: "services.*.post_start.[].user"},
	{Path: "services.*.post_start.[].privileged"},
	{Path: "services.*.post_start.[].working_dir"},
	{Path: "services.*.post_start.[].environment"},
	{Path: "services.*.pre_stop", Field: "task.pre_stop", Text: "these [hooks](../hooks.md) are limited to stop_grace_period, but to at least 10 s"},
	{Path: "services.*.pre_stop.[].command", format: commandLine},
	{Path: "services.*.pre_stop.[].user"},
	{Path: "services.*.pre_stop.[].privileged"},
	{Path: "services.*.pre_stop.[].working_dir"},
	{Path: "services.*.pre_stop.[].environment"},

	// Keys for the rights of the program, and for the kernel.
	{Path: "services.*.privileged", Field: "task.container.privileged", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.Privileged = c.Privileged }},
	{Path: "services.*.cap_add", Field: "task.container.cap_add", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.CapAdd = c.CapAdd }},
	{Path: "services.*.cap_drop", Field: "task.container.cap_drop", set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.CapDrop = c.CapDrop }},
	{Path: "services.*.security_opt", Text: "no-new-privileges and seccomp=unconfined"},
	{Path: "services.*.sysctls", Field: "task.container.sysctls"},
	{Path: "services.*.ulimits", Field: "task.container.ulimits"},
	{Path: "services.*.ulimits.*.soft"},
	{Path: "services.*.ulimits.*.hard"},
	{Path: "services.*.devices", Field: "task.container.devices", Text: "a CDI device such as nvidia.com/gpu=all is reserved"},
	{Path: "services.*.devices.[].source"},
	{Path: "services.*.devices.[].target"},
	{Path: "services.*.devices.[].permissions"},
	{Path: "services.*.device_cgroup_rules", Use: Refused, Text: "name the devices in devices"},
	{Path: "services.*.gpus", Field: "task.reservations.devices"},
	{Path: "services.*.gpus.[].count"},
	{Path: "services.*.gpus.[].capabilities"},
	{Path: "services.*.gpus.[].driver", Text: "nvidia, amd or intel"},
	{Path: "services.*.gpus.[].device_ids", Use: Refused, Text: "write how many devices the task needs in count; Warren chooses them"},
	{Path: "services.*.gpus.[].options", Use: Ignored, Text: "the CDI files of the node describe its devices"},
	{Path: "services.*.ipc", Use: Refused, Same: []string{"private", "shareable", "none"}, Text: "a task has shared memory of its own: change its size with shm_size, or run both programs in one container"},
	{Path: "services.*.pid", Use: Refused, Text: "a task sees only its own processes: to read those of the node, mount /proc with volumes: /proc:/host/proc:ro"},
	{Path: "services.*.uts", Use: Refused, Text: "write hostname: {{.Node.Hostname}} to have the name of the node"},
	{Path: "services.*.cgroup", Use: Refused, Same: []string{"private"}, Text: "mount /sys/fs/cgroup of the node in volumes"},
	{Path: "services.*.cgroup_parent", Use: Refused, Text: "limit the service in deploy.resources"},
	{Path: "services.*.userns_mode", Use: Refused, Same: []string{"host"}, Text: "choose the user of the program with user"},
	{Path: "services.*.runtime", Use: Refused, Same: []string{"runc", "io.containerd.runc.v2"}, Text: "Warren uses runc; to use the node's GPUs, write gpus: all"},
	{Path: "services.*.isolation", Use: Refused, Same: []string{"default"}, Text: "it exists only on Windows"},
	{Path: "services.*.credential_spec", Use: Refused, Text: "it exists only on Windows; give credentials in secrets"},
	{Path: "services.*.umask", Use: Refused, Text: "call umask in the entrypoint of the container"},
	{Path: "services.*.storage_opt", Use: Refused, Text: "use a volume or a tmpfs of limited size"},

	// Resources.
	{Path: "services.*.cpus", Field: "task.limits.nano_cpus"},
	{Path: "services.*.mem_limit", Field: "task.limits.memory_bytes", format: size},
	{Path: "services.*.memswap_limit", Field: "task.limits.memory_swap_bytes", format: size},
	{Path: "services.*.mem_reservation", Field: "task.reservations.memory_bytes", format: size},
	{Path: "services.*.pids_limit", Field: "task.limits.pids"},
	{Path: "services.*.shm_size", Field: "task.container.shm_size_bytes", format: size, set: func(to *warrenv1.ContainerSpec, c *types.ServiceConfig) { to.ShmSizeBytes = int64(c.ShmSize) }},
	{Path: "services.*.cpu_count", Use: Refused, Text: "write cpus"},
	{Path: "services.*.cpu_percent", Use: Refused, Text: "write cpus"},
	{Path: "services.*.cpu_period", Use: Refused, Text: "write cpus, which is cpu_quota divided by cpu_period"},
	{Path: "services.*.cpu_quota", Use: Refused, Text: "write cpus, which is cpu_quota divided by cpu_period"},
	{Path: "services.*.cpu_rt_period", Use: Refused, Text: "write cpus"},
	{Path: "services.*.cpu_rt_runtime", Use: Refused, Text: "write cpus"},
	{Path: "services.*.cpu_shares", Use: Refused, Text: "reserve processors in deploy.resources.reservations.cpus"},
	{Path: "services.*.cpuset", Use: Refused, Text: "write cpus"},
	{Path: "services.*.blkio_config", Use: Refused, Text: "place services that use the disk much on different nodes with deploy.placement"},
	{Path: "services.*.mem_swappiness", Use: Refused, Text: "write memswap_limit with the value of mem_limit, which allows no swap"},
	{Path: "services.*.oom_kill_disable", Use: Refused, Same: []string{"false"}, Text: "reserve enough memory in deploy.resources.reservations.memory"},
	{Path: "services.*.oom_score_adj", Use: Refused, Text: "reserve enough memory in deploy.resources.reservations.memory"},

	// Networks.
	{Path: "services.*.networks", Field: "networks"},
	{Path: "services.*.networks.*.aliases"},
	{Path: "services.*.networks.*.use_service_name_alias"},
	{Path: "services.*.networks.*.priority", Use: Ignored, Text: "a task reaches all its networks through one interface"},
	{Path: "services.*.networks.*.gw_priority", Use: Ignored, Text: "a task reaches all its networks through one interface"},
	{Path: "services.*.networks.*.interface_name", Use: Refused, Text: "the interface of a task is eth0"},
	{Path: "services.*.networks.*.driver_opts", Use: Refused, Text: "Warren's networks have no options"},
	{Path: "services.*.networks.*.ipv4_address", Use: Refused, Text: "use the name of the service instead of its address"},
	{Path: "services.*.networks.*.ipv6_address", Use: Refused, Text: "use the name of the service instead of its address"},
	{Path: "services.*.networks.*.link_local_ips", Use: Refused, Text: "use the name of the service instead of its address"},
	{Path: "services.*.networks.*.mac_address", Use: Refused, Text: "use the name of the service to find it"},
	{Path: "services.*.mac_address", Use: Refused, Text: "use the name of the service to find it"},
	{Path: "services.*.network_mode", Field: "task.network", Text: "host, none or bridge"},
	{Path: "services.*.links", Text: "the other names are aliases of the linked service. The service waits for it, as with depends_on"},
	{Path: "services.*.external_links", Use: Refused, Text: "join the network of the other service: declare it below networks with external: true"},
	{Path: "services.*.expose", Use: Ignored, Text: "services on the same network reach all ports of each other"},
	{Path: "services.*.ports", Field: "endpoint.ports"},
	{Path: "services.*.ports.[]", format: port},
	{Path: "services.*.ports.[].target"},
	{Path: "services.*.ports.[].published"},
	{Path: "services.*.ports.[].protocol"},
	{Path: "services.*.ports.[].host_ip"},
	{Path: "services.*.ports.[].mode"},
	{Path: "services.*.ports.[].name"},
	{Path: "services.*.ports.[].x-warren", Text: "client-address: node shows tasks the address of a node instead of the client's, as in `--publish`"},
	{Path: "services.*.ports.[].app_protocol", Use: Ignored, Text: "Warren forwards connections without reading them"},
	{Path: "services.*.dns", Field: "task.container.dns.servers"},
	{Path: "services.*.dns_search", Field: "task.container.dns.search"},
	{Path: "services.*.dns_opt", Field: "task.container.dns.options"},
	{Path: "services.*.extra_hosts", Field: "task.container.hosts"},
	{Path: "services.*.extra_hosts.[]", format: extraHost},

	// Files.
	{Path: "services.*.volumes", Field: "task.container.mounts"},
	{Path: "services.*.volumes.[]", format: volume},
	{Path: "services.*.volumes.[].type", Text: "volume, bind or tmpfs"},
	{Path: "services.*.volumes.[].source", Text: "a relative path starts at the directory of the first file, and must exist on the nodes"},
	{Path: "services.*.volumes.[].target"},
	{Path: "services.*.volumes.[].read_only"},
	{Path: "services.*.volumes.[].consistency", Use: Ignored, Text: "it has an effect only on Docker Desktop"},
	{Path: "services.*.volumes.[].bind"},
	{Path: "services.*.volumes.[].bind.propagation", Text: "file systems that the node mounts later appear only in new tasks; shared and rshared are refused"},
	{Path: "services.*.volumes.[].bind.create_host_path", Use: Ignored, Same: []string{"true"}, Text: "the deploy checks that the directory exists"},
	{Path: "services.*.volumes.[].bind.recursive", Use: Refused, Same: []string{"enabled"}, Text: "file systems below the source are always mounted too"},
	{Path: "services.*.volumes.[].bind.selinux", Use: Ignored, Text: "SELinux does not confine Warren's containers"},
	{Path: "services.*.volumes.[].volume"},
	{Path: "services.*.volumes.[].volume.nocopy"},
	{Path: "services.*.volumes.[].volume.subpath"},
	{Path: "services.*.volumes.[].volume.labels"},
	{Path: "services.*.volumes.[].tmpfs"},
	{Path: "services.*.volumes.[].tmpfs.size", format: size},
	{Path: "services.*.volumes.[].tmpfs.mode", number: specflags.ParseMode, Text: permissionBits},
	{Path: "services.*.volumes.[].image", Use: Refused, Text: "copy the files into a volume, or into the image of the service"},
	{Path: "services.*.volumes_from", Use: Refused, Text: "give both services the same named volume"},
	{Path: "services.*.tmpfs", Text: "with the options size, mode, uid, gid, exec, suid and dev"},
	{Path: "services.*.secrets", Field: "task.container.secrets"},
	{Path: "services.*.secrets.[].source"},
	{Path: "services.*.secrets.[].target"},
	{Path: "services.*.secrets.[].uid"},
	{Path: "services.*.secrets.[].gid"},
	{Path: "services.*.secrets.[].mode", number: specflags.ParseMode, Text: permissionBits},
	{Path: "services.*.configs", Field: "task.container.secrets"},
	{Path: "services.*.configs.[].source"},
	{Path: "services.*.configs.[].target"},
	{Path: "services.*.configs.[].uid"},
	{Path: "services.*.configs.[].gid"},
	{Path: "services.*.configs.[].mode", number: specflags.ParseMode, Text: permissionBits},

	// Keys for starts, restarts, health checks and logs.
	{Path: "services.*.restart", Field: "task.restart", format: restart, Text: "deploy.restart_policy has priority; without both, a service restarts always, or on-failure if another one waits until it has completed"},
	{Path: "services.*.scale", Field: "replicated.replicas"},
	{Path: "services.*.depends_on", Field: "depends_on", Text: "[orders starts and updates](../compose.md#order-and-migrations)"},
	{Path: "services.*.depends_on.*.condition"},
	{Path: "services.*.depends_on.*.required"},
	{Path: "services.*.depends_on.*.restart", Use: Ignored, Same: []string{"false"}, Text: "a service finds the new tasks of another one through its name, so it needs no restart"},
	{Path: "services.*.healthcheck", Field: "task.health"},
	{Path: "services.*.healthcheck.test"},
	{Path: "services.*.healthcheck.disable"},
	{Path: "services.*.healthcheck.interval", Field: "task.health.interval", format: duration},
	{Path: "services.*.healthcheck.timeout", Field: "task.health.timeout", format: duration},
	{Path: "services.*.healthcheck.retries", Field: "task.health.retries"},
	{Path: "services.*.healthcheck.start_period", Field: "task.health.start_period", format: duration},
	{Path: "services.*.healthcheck.start_interval", Field: "task.health.start_interval", format: duration},
	{Path: "services.*.logging", Field: "task.log"},
	{Path: "services.*.logging.driver", Field: "task.log.driver", Text: "json-file, local, none, syslog, gelf, fluentd, loki, splunk, journald or otlp"},
	{Path: "services.*.logging.options", Field: "task.log.options", Text: "max-size and max-file, and [the options of the driver](../logs.md#send-logs-to-another-system)"},

	// Deploy.
	{Path: "services.*.deploy"},
	{Path: "services.*.deploy.mode", Field: "mode", Text: "a job (replicated-job, global-job) runs when it is new or has changed. Further settings are in x-warren: max-concurrent, job-timeout"},
	{Path: "services.*.deploy.replicas", Field: "replicated.replicas"},
	{Path: "services.*.deploy.labels", Field: "labels"},
	{Path: "services.*.deploy.endpoint_mode", Field: "endpoint.mode"},
	{Path: "services.*.deploy.placement", Field: "placement"},
	{Path: "services.*.deploy.placement.constraints", Field: "placement.constraints"},
	{Path: "services.*.deploy.placement.preferences", Field: "placement.spread"},
	{Path: "services.*.deploy.placement.preferences.[].spread"},
	{Path: "services.*.deploy.placement.max_replicas_per_node", Field: "placement.max_replicas_per_node"},
	{Path: "services.*.deploy.resources"},
	{Path: "services.*.deploy.resources.limits", Field: "task.limits"},
	{Path: "services.*.deploy.resources.limits.cpus", Field: "task.limits.nano_cpus", format: processors},
	{Path: "services.*.deploy.resources.limits.memory", Field: "task.limits.memory_bytes", format: size},
	{Path: "services.*.deploy.resources.limits.pids", Field: "task.limits.pids"},
	{Path: "services.*.deploy.resources.reservations", Field: "task.reservations"},
	{Path: "services.*.deploy.resources.reservations.cpus", Field: "task.reservations.nano_cpus", format: processors},
	{Path: "services.*.deploy.resources.reservations.memory", Field: "task.reservations.memory_bytes", format: size},
	{Path: "services.*.deploy.resources.reservations.devices", Field: "task.reservations.devices"},
	{Path: "services.*.deploy.resources.reservations.devices.[].capabilities"},
	{Path: "services.*.deploy.resources.reservations.devices.[].count"},
	{Path: "services.*.deploy.resources.reservations.devices.[].driver", Text: "nvidia, amd or intel"},
	{Path: "services.*.deploy.resources.reservations.devices.[].device_ids", Use: Refused, Text: "write how many devices the task needs in count; Warren chooses them"},
	{Path: "services.*.deploy.resources.reservations.devices.[].options", Use: Ignored, Text: "the CDI files of the node describe its devices"},
	{Path: "services.*.deploy.resources.reservations.generic_resources", Field: "task.reservations.devices"},
	{Path: "services.*.deploy.resources.reservations.generic_resources.[].discrete_resource_spec"},
	{Path: "services.*.deploy.resources.reservations.generic_resources.[].discrete_resource_spec.kind"},
	{Path: "services.*.deploy.resources.reservations.generic_resources.[].discrete_resource_spec.value"},
	{Path: "services.*.deploy.restart_policy", Field: "task.restart"},
	{Path: "services.*.deploy.restart_policy.condition", Field: "task.restart.condition"},
	{Path: "services.*.deploy.restart_policy.delay", Field: "task.restart.delay", format: duration},
	{Path: "services.*.deploy.restart_policy.max_attempts", Field: "task.restart.max_attempts", Text: "restarts on the same node; then another task replaces this one. 0: no limit"},
	{Path: "services.*.deploy.restart_policy.window", Field: "task.restart.window", format: duration},
	{Path: "services.*.deploy.update_config", Field: "update"},
	{Path: "services.*.deploy.update_config.parallelism", Field: "update.parallelism"},
	{Path: "services.*.deploy.update_config.delay", Field: "update.delay", format: duration},
	{Path: "services.*.deploy.update_config.failure_action", Field: "update.failure_action"},
	{Path: "services.*.deploy.update_config.monitor", Field: "update.monitor", format: duration},
	{Path: "services.*.deploy.update_config.max_failure_ratio", Field: "update.max_failure_ratio"},
	{Path: "services.*.deploy.update_config.order", Field: "update.order"},
	{Path: "services.*.deploy.rollback_config", Field: "rollback"},
	{Path: "services.*.deploy.rollback_config.parallelism", Field: "rollback.parallelism"},
	{Path: "services.*.deploy.rollback_config.delay", Field: "rollback.delay", format: duration},
	{Path: "services.*.deploy.rollback_config.failure_action", Field: "rollback.failure_action"},
	{Path: "services.*.deploy.rollback_config.monitor", Field: "rollback.monitor", format: duration},
	{Path: "services.*.deploy.rollback_config.max_failure_ratio", Field: "rollback.max_failure_ratio"},
	{Path: "services.*.deploy.rollback_config.order", Field: "rollback.order"},
	{Path: "services.*.x-warren", Text: "settings that Compose has no key for: the flags of `warrenctl service create` by name, such as update-strategy: canary; [routes](#routes), and [schedule](#schedules)"},

	{Path: "networks.*.name"},
	{Path: "networks.*.external"},
	{Path: "networks.*.external.name"},
	{Path: "networks.*.labels"},
	{Path: "networks.*.driver", Use: Refused, Same: []string{"overlay", "bridge", "default"}, Text: "every network of Warren connects tasks on all nodes: remove the driver; for the network of the node, write network_mode: host in the service"},
	{Path: "networks.*.driver_opts", Use: Ignored, Text: "connections between nodes are always encrypted, and Warren measures the MTU itself"},
	{Path: "networks.*.attachable", Use: Ignored, Same: []string{"false"}, Text: "every service can join the network"},
	{Path: "networks.*.internal", Use: Refused, Same: []string{"false"}, Text: "tasks on every network can reach the internet: block it with rules of your own on the nodes"},
	{Path: "networks.*.enable_ipv4", Use: Refused, Same: []string{"true"}, Text: "tasks always have an IPv4 address"},
	{Path: "networks.*.enable_ipv6", Text: "without effect: if the cluster has an IPv6 range, all networks have IPv6. `warrenctl cluster update --ipv6-range auto` adds the range"},
	{Path: "networks.*.ipam", Use: Ignored, Text: "Warren chooses the addresses, and services find each other by name"},

	{Path: "volumes.*.name"},
	{Path: "volumes.*.external"},
	{Path: "volumes.*.external.name"},
	{Path: "volumes.*.labels"},
	{Path: "volumes.*.driver", Use: Refused, Same: []string{"local"}, Text: "volumes are on the nodes or on a file server: remove driver and driver_opts, or write driver_opts with type nfs or cifs"},
	{Path: "volumes.*.driver_opts", Text: "type, o and device, as for Docker's local driver"},
}

func init() {
	for _, kind := range []string{"secrets", "configs"} {
		Keys = append(Keys,
			Key{Path: kind + ".*.name"}, Key{Path: kind + ".*.external"}, Key{Path: kind + ".*.external.name"}, Key{Path: kind + ".*.labels"},
			Key{Path: kind + ".*.file", Text: "read by warrenctl"}, Key{Path: kind + ".*.environment"},
			Key{Path: kind + ".*.template_driver", Text: "golang"},
		)
	}
	Keys = append(Keys,
		Key{Path: "configs.*.content"},
		Key{Path: "secrets.*.driver", Use: Refused, Text: "write the value to a file, and name it in file"},
		Key{Path: "secrets.*.driver_opts", Use: Refused, Text: "write the value to a file, and name it in file"},
	)
}

func duration(value any) string {
	if err := new(types.Duration).DecodeMapstructure(value); err != nil {
		if n, err := strconv.ParseUint(fmt.Sprint(value), 10, 63); err == nil {
			return fmt.Sprintf("the duration %d has no unit: write %[1]ds if you mean seconds", n)
		}
		return fmt.Sprintf("%q is not a duration, such as 30s or 1m30s", fmt.Sprint(value))
	}
	return ""
}

func restart(value any) string {
	if value == false { // YAML 1.1 reads no as false, and some programs write it again
		return `restart is false: write "no" in quotes`
	}
	return ""
}

func size(value any) string {
	if err := new(types.UnitBytes).DecodeMapstructure(value); err != nil {
		return fmt.Sprintf("%q is not a size, such as 512m or 2g", fmt.Sprint(value))
	}
	return ""
}

func processors(value any) string {
	if n, err := strconv.ParseFloat(fmt.Sprint(value), 64); err != nil || n < 0 {
		return fmt.Sprintf("%q is not a number of processors, such as 0.5", fmt.Sprint(value))
	}
	return ""
}

func commandLine(value any) string {
	if text, ok := value.(string); ok && new(types.ShellCommand).DecodeMapstructure(text) != nil {
		return fmt.Sprintf("a quotation mark is not closed in %s", texts.Shorten(text, 80))
	}
	return ""
}

func variable(value any) string {
	if key, _, _ := strings.Cut(fmt.Sprint(value), "="); key == "" || strings.TrimSpace(key) != key {
		return fmt.Sprintf("%q is not a variable: write KEY=VALUE, without spaces before =", texts.Shorten(fmt.Sprint(value), 80))
	}
	return ""
}

func port(value any) string {
	if _, err := types.ParsePortConfig(fmt.Sprint(value)); err != nil {
		return fmt.Sprintf("%q is not a port: write [ADDRESS:][PUBLISHED:]TARGET[/udp], such as 8080:80", fmt.Sprint(value))
	}
	return ""
}

func extraHost(value any) string {
	if _, err := types.NewHostsList([]string{fmt.Sprint(value)}); err != nil {
		return fmt.Sprintf("%q is not a host: write NAME:ADDRESS", fmt.Sprint(value))
	}
	return ""
}

// drive matches a path that compose-go reads as one on Windows.
var drive = regexp.MustCompile(`^[A-Za-z]:[/\\]`)

func volume(value any) string {
	text := fmt.Sprint(value)
	switch parsed, err := format.ParseVolume(text); {
	case drive.MatchString(text):
		return fmt.Sprintf("%q begins with a drive of Windows, but tasks run on Linux: write for example ./data:/data; a volume whose name has one letter needs the long form, with source and target", text)
	case err != nil:
		return fmt.Sprintf("%q is not a mount: write [SOURCE:]TARGET[:ro], such as data:/var/lib/data", text)
	case !strings.HasPrefix(parsed.Target, "/"):
		return fmt.Sprintf("%q has no absolute path in the container: write [SOURCE:]TARGET[:ro], such as data:/var/lib/data", text)
	}
	return ""
}
