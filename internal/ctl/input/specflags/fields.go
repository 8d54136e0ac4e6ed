package specflags

import (
	"slices"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Group is a group of fields: flags under one heading in the help, and lines under the same heading
// in `service describe`.
type Group struct {
	Title string
	// Services is set if the settings are only for services that keep running. `job run` does not
	// have these flags.
	Services bool
	Fields   []*Field
}

// groups contains the definition of every field of a service. Help and pages show the fields in
// this order, and flags are applied in this order. A new field needs an entry here and nothing else
// in warrenctl.
var groups = []Group{
	{Fields: []*Field{
		{Path: "name", Flag: "name", Only: "create,job", Value: "NAME", Help: "Name of the service (default: based on the image name)"},
		{Path: "name", Flag: "name", Only: "run", Value: "NAME", Help: "Name of the job (default: a random name such as run-4f2k)"},
		{
			Path: "global", Flag: "mode", Only: "create", Value: "MODE",
			Help: "replicated (--replicas tasks) or global (one task per node). For a program that exits when it is done, use " +
				"replicated-job or global-job (default replicated)",
			kind: serviceModes("replicated", "global", "replicated-job", "global-job"), apply: applyMode,
		},
		{
			Path: "global_job", Flag: "mode", Only: "job", Value: "MODE",
			Help: "replicated-job (--replicas tasks) or global-job (one per node) (default replicated-job)",
			kind: serviceModes("replicated-job", "global-job"), apply: applyMode,
		},
		{
			Path: "replicated.replicas", Flag: "replicas", Only: "create,update,job", Value: "N",
			Help:  "Number of tasks (containers) to run (default 1)",
			apply: applyReplicas,
		},
		{Path: "labels", Title: "Labels", Flag: "label", Short: "l", Value: "KEY=VALUE", Help: "Label of the service", Item: "a label of the service", Key: "KEY"},
		{
			Path: "depends_on", Title: "Depends on", Flag: "depends-on", Value: "SERVICE[:CONDITION]",
			Help: "Start the tasks of a new service only when another service has started, is healthy, or has completed: " +
				"db, db:healthy or migrate:completed (default condition started). " +
				"With db:healthy:restart, each update of db also replaces the tasks",
			Item: "a service to wait for", Key: "SERVICE", Complete: "service",
			kind: message(parseDependency, formatDependency, (*warrenv1.Dependency).GetService),
		},
		{
			Path: "alerts", Title: "Alerts", Flag: "alert", Aliases: "alerts", Only: "create,update,job", Value: "RECEIVER",
			Help: "Send the service's alerts only to this receiver. `warrenctl alert ls` lists the receivers (default: all receivers)",
			Item: "a receiver of the service's alerts", Key: "RECEIVER", Complete: "alert",
		},
	}},
	{Title: "Job", Fields: []*Field{
		{
			Path: "replicated_job.max_concurrent", Title: "At the same time", Flag: "max-concurrent", Only: "create,update,job", Value: "N",
			Help:  "Maximum number of tasks that run at the same time. Only for the mode replicated-job (default 0: all)",
			apply: applyMaxConcurrent,
		},
		{
			Path: "job.timeout", Title: "Timeout", Flag: "job-timeout", Only: "create,update,job", Job: "timeout", Value: "DURATION",
			Help: "Time limit for the job. A job that takes longer fails (default 0s: no limit)",
			kind: usualDuration, apply: applyJobSetting,
		},
		{
			Path: "job.keep", Title: "Keep", Flag: "job-keep", Only: "create,update,job", Job: "keep", Value: "DURATION",
			Help:  "How long to keep a finished job and its logs (default 24h)",
			apply: applyJobSetting,
		},
		{
			Path: "task.restart.max_attempts", Flag: "retries", Only: "job", Value: "N",
			Help: "How many times to retry a failed task: a number, or unlimited (default 0)",
			kind: attempts, apply: applyRetries,
		},
	}},
	{Title: "Container", Fields: []*Field{
		{Path: "task.container.image", Title: "Image", Flag: "image", Only: "update", Value: "IMAGE", Help: "Image to run"},
		{
			Path: "task.container.command", Title: "Entrypoint", Flag: "entrypoint", Value: "COMMAND",
			Help: "Replace the image's ENTRYPOINT. Give one string, such as 'python app.py'",
			kind: commandLine,
		},
		{
			Path: "task.container.args", Title: "Arguments", Flag: "args", Only: "update", Value: "ARGS",
			Help: "Replace the image's CMD. Give one string, such as 'serve --port 80'",
			kind: commandLine,
		},
		{
			Path: "task.container.env", Title: "Environment", Flag: "env", Short: "e", Value: "KEY=VALUE",
			Help: "Set an environment variable. KEY without a value copies the value from your shell",
			Item: "an environment variable", Key: "KEY", kind: variable,
		},
		{
			Path: "task.container.workdir", Title: "Working directory", Flag: "workdir", Short: "w", Value: "PATH",
			Help: "Working directory in the container (default: from the image)",
		},
		{
			Path: "task.container.user", Title: "User", Flag: "user", Short: "u", Value: "USER[:GROUP]",
			Help: "User to run as, by name or id (default: from the image)",
		},
		{
			Path: "task.container.groups", Title: "Groups", Flag: "group", Value: "GROUP",
			Help: "Additional group for the container's user",
			Item: "an additional group of the user", Key: "GROUP",
		},
		{
			Path: "task.container.hostname", Title: "Hostname", Flag: "hostname", Value: "NAME",
			Help: "Host name of the container. It may contain placeholders, such as web-{{.Task.Slot}} for web-1, web-2 and so on",
		},
		{Path: "task.container.domainname", Title: "Domain", Flag: "domainname", Value: "DOMAIN", Help: "Domain name of the container, such as example.com"},
		{
			Path: "task.container.hosts", Title: "Hosts", Flag: "host", Create: AddHost, Value: "NAME:ADDRESS",
			Help: "Add an entry to /etc/hosts, such as db:10.0.0.5. With db:host-gateway, the name points to the node. As in Docker, " +
				"--host NAME:ADDRESS does the same. A --host value with a port is still the address of a manager",
			Item: "a line of /etc/hosts", Key: "NAME[:ADDRESS]", kind: message(parseHost, formatHost, formatHost), apply: applyHosts,
		},
		{
			Path: "task.container.dns.servers", Title: "DNS servers", Flag: "dns", Value: "ADDRESS",
			Help: "DNS server for all names except service names (default: the node's DNS servers)",
			Item: "a DNS server", Key: "ADDRESS", kind: dnsServer,
		},
		{
			Path: "task.container.dns.search", Title: "DNS search", Flag: "dns-search", Value: "DOMAIN",
			Help: "DNS search domain, such as example.com. A single dot means no search domain (default: the node's search domains)",
			Item: "a DNS search domain", Key: "DOMAIN",
		},
		{
			Path: "task.container.dns.options", Title: "DNS options", Flag: "dns-option", Value: "OPTION",
			Help: "DNS option for /etc/resolv.conf, such as ndots:2",
			Item: "a DNS option", Key: "OPTION", kind: dnsOption,
		},
		{
			Path: "task.container.mounts", Title: "Mounts", Flag: "mount", Value: "MOUNT",
			Help: "Mount a volume, a path on the node, or a tmpfs. Volume: type=volume,source=data,target=/data. Node path: " +
				"type=bind,source=/srv,target=/data,readonly. Tmpfs: type=tmpfs,target=/tmp,tmpfs-size=64m,tmpfs-mode=1777. To run " +
				"programs from a tmpfs, add tmpfs-opt=exec. Volumes also accept volume-nocopy, volume-subpath=DIR, volume-opt=KEY=VALUE " +
				"and volume-label=KEY=VALUE",
			Item: "a mount", Key: "TARGET", of: ofProgram, kind: message(parseMount, formatMount, (*warrenv1.Mount).GetTarget),
		},
		{
			Path: "task.container.mounts", Flag: "volume", Short: "v", Value: "[SOURCE:]TARGET[:ro]",
			Help: "Mount a volume or a path on the node. Examples: data:/var/lib/data, /srv/data:/data:ro. --mount has more options",
			Item: "a mount", Key: "TARGET", of: ofProgram, kind: message(parseVolume, formatMount, (*warrenv1.Mount).GetTarget), apply: applyVolumes,
		},
		{
			Path: "task.container.secrets", Title: "Secrets", Flag: "secret", Value: "SECRET",
			Help: "Mount a secret as the file /run/secrets/NAME. Write NAME, or source=NAME,target=PATH,uid=0,gid=0,mode=0400. Add " +
				"env=VARIABLE to get an environment variable instead of a file. When the secret changes, Warren replaces the tasks. To " +
				"keep them running, add on-change=none or on-change=signal:HUP",
			Item: "a secret", Key: "NAME", Complete: "secret", of: ofKind(warrenv1.SecretKind_SECRET_KIND_SECRET),
			kind: message(parseSecret(warrenv1.SecretKind_SECRET_KIND_SECRET), formatSecret, (*warrenv1.SecretUse).GetName),
		},
		{
			Path: "task.container.secrets", Title: "Configs", Flag: "config", Value: "CONFIG",
			Help: "Mount a config as a file. Write source=NAME,target=/etc/app.conf, or only NAME for the file /NAME. The other options " +
				"are the same as for --secret",
			Item: "a config", Key: "NAME", Complete: "config", of: ofKind(warrenv1.SecretKind_SECRET_KIND_CONFIG),
			kind: message(parseSecret(warrenv1.SecretKind_SECRET_KIND_CONFIG), formatSecret, (*warrenv1.SecretUse).GetName),
		},
		{Path: "task.container.labels", Title: "Labels", Flag: "container-label", Value: "KEY=VALUE", Help: "Label of the containers", Item: "a label of the containers", Key: "KEY"},
		{Path: "task.container.shm_size_bytes", Title: "Size of /dev/shm", Flag: "shm-size", Value: "BYTES", Help: "Size of /dev/shm, such as 256m (default 64m)", kind: memory},
		{
			Path: "task.container.devices", Title: "Devices", Flag: "device", Value: "SOURCE[:TARGET[:rwm]]",
			Help: "Give the container a device of the node. Examples: /dev/ttyUSB0, /dev/ttyUSB0:/dev/modem:rw",
			Item: "a device of the node", Key: "TARGET", kind: message(parseDevice, formatDevice, specs.DeviceTarget),
		},
		{
			Path: "task.container.device_cgroup_rules", Title: "Device rules", Flag: "device-cgroup-rule", Value: "RULE", Item: "a device rule", Key: "RULE",
			Help: "Allow devices by number, such as 'c 188:* rwm'. The rule also covers devices that are plugged in later",
		},
		{
			Path: "task.container.host_cgroups", Title: "Control groups of the node", Flag: "host-cgroups",
			Help: "Let the container see all cgroups of the node",
		},
		{
			Path: "task.container.umask", Title: "Umask", Flag: "umask", Value: "MASK",
			Help: "File creation mask (umask) of the program (default 022)",
			kind: umask,
		},
		{
			Path: "task.sharing.pid", Title: "Processes", Flag: "pid", Value: "MODE", kind: namespace,
			Help: "PID namespace: private, host or service:NAME. The container sees the node's processes with host, and another service's " +
				"processes with service:NAME (default private)",
		},
		{
			Path: "task.sharing.ipc", Title: "IPC", Flag: "ipc", Value: "MODE", kind: namespace,
			Help: "IPC namespace, for shared memory. Values: private, host (share with the node), shareable (let other services join) or " +
				"service:NAME (join that service) (default private)",
		},
		{
			Path: "task.sharing.uts", Title: "UTS", Flag: "uts", Value: "MODE", kind: namespace,
			Help: "UTS namespace: private, or host to use the node's hostname (default private)",
		},
		{Path: "task.sharing.volumes_from", Title: "Volumes from"},
		{Path: "task.container.read_only", Title: "Read-only root", Flag: "read-only", Help: "Make the root file system read-only"},
		{
			Path: "task.container.init", Title: "Init", Flag: "init",
			Help: "Run a small init process as PID 1. It forwards signals and removes zombie processes",
		},
		{Path: "task.container.tty", Title: "Terminal", Flag: "tty", Short: "t", Help: "Allocate a terminal"},
		{Path: "task.container.stdin", Title: "Standard input", Flag: "stdin", Short: "i", Aliases: "interactive", Help: "Keep standard input open, so that `run` and `attach` can send input to the program"},
		{Path: "task.attached", Title: "Runs for a user"},
		{Path: "task.container.no_new_privileges", Title: "No new privileges", Flag: "no-new-privileges", Help: "Prevent the program from gaining privileges, for example through setuid"},
		{Path: "task.container.cap_drop", Title: "Capabilities dropped", Flag: "cap-drop", Value: "CAP", Help: "Drop a Linux capability; ALL drops all", kind: capability, apply: applyCapability},
		{Path: "task.container.cap_add", Title: "Capabilities added", Flag: "cap-add", Value: "CAP", Help: "Add a Linux capability, such as NET_ADMIN", kind: capability, apply: applyCapability},
		{
			Path: "task.container.privileged", Title: "Privileged", Flag: "privileged",
			Help: "Give the container almost full root access to the node. It gets all capabilities and devices, and no seccomp filter",
		},
		{
			Path: "task.container.docker_socket", Title: "Docker socket", Flag: "docker-socket", Value: "ACCESS",
			Help: "Give the container a Docker API at /var/run/docker.sock. With read, it can list services, tasks and nodes, and read " +
				"the containers and logs of its own node. With read-all, it can also read all environment variables, configs and logs. " +
				"With write, it can also change the cluster with your rights, but at most as an operator. With node, it gets the " +
				"node's real Docker daemon. A bind mount of /var/run/docker.sock without this flag works like --docker-socket node if " +
				"Docker is installed on the node, and otherwise like --docker-socket read (default: no socket)",
		},
		{
			Path: "task.container.seccomp", Title: "Seccomp", Flag: "seccomp", Value: "PROFILE",
			Help: "Seccomp profile: default, or unconfined to allow all system calls",
		},
		{
			Path: "task.container.ulimits", Title: "Ulimits", Flag: "ulimit", Value: "NAME=SOFT[:HARD]",
			Help: "Set a ulimit, such as nofile=1024:2048 or memlock=unlimited",
			Item: "a ulimit", Key: "NAME", kind: message(parseUlimit, formatUlimit, (*warrenv1.Ulimit).GetName),
		},
		{
			Path: "task.container.sysctls", Title: "Sysctls", Flag: "sysctl", Value: "KEY=VALUE",
			Help: "Set a kernel parameter, such as net.core.somaxconn=1024",
			Item: "a kernel parameter", Key: "KEY",
		},
		{
			Path: "task.container.drain_period", Title: "Drain period", Flag: "stop-drain-period", Aliases: "drain-period", Value: "DURATION",
			Help: "Time for open connections to finish before the stop signal. During this time, the task gets no new connections (default " +
				"100ms)",
		},
		{
			Path: "task.container.stop_signal", Title: "Stop signal", Flag: "stop-signal", Value: "SIGNAL",
			Help: "Signal that stops the program (default: the image's STOPSIGNAL, or SIGTERM)",
			kind: upper,
		},
		{Path: "task.container.stop_grace_period", Title: "Stop grace period", Flag: "stop-grace-period", Value: "DURATION", Help: "Time between the stop signal and SIGKILL (default 10s)"},
		{
			Path: "task.log.driver", Title: "Log driver", Flag: "log-driver", Value: "DRIVER",
			Help: "Where the logs go. json-file and local store them on the node, and none discards them. syslog, gelf, fluentd, loki, " +
				"splunk, journald and otlp store them, and also send them to that system (default json-file)",
			kind: logDriver, apply: applyLogDriver,
		},
		{
			Path: "task.log.max_size_bytes", Title: "Log file size", Flag: "log-opt max-size", Value: "KEY=VALUE",
			Help: "Option for the log driver. Examples: max-size=10m (size of each log file), max-file=3 (number of log files), " +
				"syslog-address=tcp://logs.example.com:514",
			kind: logSize,
		},
		{Path: "task.log.max_files", Title: "Log files", Flag: "log-opt max-file"},
		{Path: "task.log.options", Title: "Log options", Flag: "log-opt"},
		{
			Path: "task.log.service_size_bytes", Title: "Log size", Flag: "log-size", Value: "SIZE",
			Help: "Disk space for the service's logs on each node, such as 1g. This includes the logs of ended and removed tasks (default: " +
				"30 MB per task, plus 100 MB for removed tasks)",
			kind: logSize,
		},
	}},
	{Title: "Hooks", Fields: []*Field{
		{
			Path: "task.pre_start", Title: "Before the start", Flag: "pre-start", Value: "COMMAND",
			Help: "Command to run before the tasks start, such as a migration. It runs once for each new revision, in a separate container " +
				"with the service's settings. The tasks start only if it succeeds",
			Item: "a pre-start command", Key: "COMMAND", kind: step, apply: applySteps,
		},
		{Path: "task.container.mounts", Title: "Mounts of steps", of: ofStep, kind: message(parseMount, formatStepMount, nil)},
		{Path: "task.container.secrets", Title: "Files of steps", of: ofStep, kind: message(parseSecret(warrenv1.SecretKind_SECRET_KIND_SECRET), formatStepSecret, nil)},
		{
			Path: "task.post_start", Title: "After the start", Flag: "post-start", Value: "COMMAND",
			Help: "Command to run in the container after each start. The task gets connections only after the command has succeeded",
			Item: "a post-start command", Key: "COMMAND", kind: hook, apply: applyHooks,
		},
		{
			Path: "task.pre_stop", Title: "Before the stop", Flag: "pre-stop", Value: "COMMAND",
			Help: "Command to run in the container before the stop signal",
			Item: "a pre-stop command", Key: "COMMAND", kind: hook, apply: applyHooks,
		},
	}},
	{Title: "Network", Fields: []*Field{
		{Path: "task.network", Title: "Mode"},
		{Path: "task.sharing.network", Title: "Network of"},
		{
			Path: "networks", Flag: "network", Value: "NETWORK", Item: "a network", Key: "NETWORK", Replaces: true, Complete: "network",
			Help: "Network to join. Write NAME, or name=NAME,alias=NAME,ip=ADDRESS. Special values: host (the node's network), " +
				"service:NAME (another service's network) and none (default: the network named default)",
			kind: message(parseAttachment, formatAttachment, (*warrenv1.NetworkAttachment).GetNetwork), apply: applyNetworks,
		},
		{
			Path: "endpoint.mode", Flag: "endpoint-mode", Value: "MODE",
			Help: "What DNS returns for the service's name: vip or dnsrr. vip is one virtual IP address with load balancing. dnsrr is the " +
				"addresses of all tasks (default vip)",
		},
		{
			Path: "endpoint.ports", Flag: "publish", Short: "p", Value: "[host:][[ADDRESS:]PUBLISHED:]TARGET[/udp]",
			Help: "Publish a port on every node, such as 8080:80. Other forms: 53:53/udp, 8000-8005:8000-8005, or only 80 to let Warren " +
				"choose the published port. 127.0.0.1:8080:80 opens the port only on that address. With the word host in front, as in " +
				"host:8080:80, the port opens only on the nodes that run a task. Long form: " +
				"published=8080,target=80,protocol=tcp,mode=ingress|host,name=http,address=127.0.0.1,client-address=real|node. " +
				"mode=ingress opens the port on every node, and mode=host is the same as the word host in front. client-address " +
				"chooses the IP address that your program sees: the client's (real) or a node's (node)",
			Item: "a published port", Key: "[[ADDRESS:]PUBLISHED:]TARGET[/udp]", kind: message(nil, formatPort, nil), apply: applyPorts,
		},
		{
			Path: "routes", Title: "Routes", Flag: "route", Only: "create,update", Value: "HOST[/PATH][=PORT][,OPTION…]",
			Help: "Serve a host name with HTTPS, such as shop.example.com. Warren obtains the certificate. In DNS, the name must point " +
				"to nodes that run warren-ingress, Warren's reverse proxy. PORT is the container's port (default: its published or " +
				"exposed port, or 80). Example with a path, a port and an option: api.example.com/v1=8080,strip-path. `warrenctl help " +
				"compose` explains each option in its section Routes. Options: " + routeOptionNames(),
			Item: "a route", Key: "HOST[/PATH]", kind: message(ParseRoute, formatRoute, specs.RouteAddress), apply: applyRoutes,
		},
	}},
	{Title: "Resources", Fields: []*Field{
		{
			Path: "task.limits.nano_cpus", Title: "CPU limit", Flag: "limit-cpu", Aliases: "cpus", Value: "N",
			Help: "CPU limit for each task, such as 0.5. You can also write --cpus (default 0: unlimited)",
			kind: cpus,
		},
		{
			Path: "task.limits.memory_bytes", Title: "Memory limit", Flag: "limit-memory", Short: "m", Aliases: "memory", Value: "BYTES",
			Help: "Memory limit for each task, such as 512m. You can also write --memory (default 0: unlimited)",
			kind: memory,
		},
		{
			Path: "task.limits.memory_swap_bytes", Title: "Memory and swap limit", Flag: "memory-swap", Value: "BYTES",
			Help: "Limit for memory plus swap, such as 1g. -1 allows unlimited swap. To allow no swap, give the same value as " +
				"--limit-memory (default 0: twice --limit-memory)",
			kind: memorySwap,
		},
		{
			Path: "task.container.cpu_shares", Title: "CPU shares", Flag: "cpu-shares", Value: "N",
			Help: "Relative CPU weight of a task when the node is busy. Tasks share the CPU time in proportion to their --reserve-cpu, " +
				"which counts as at least 0.1. This flag multiplies that weight by N/1024: 512 halves it, and 2048 doubles it (default " +
				"1024)",
		},
		{
			Path: "task.container.cpuset", Title: "CPU set", Flag: "cpuset-cpus", Value: "LIST",
			Help: "CPUs on which a task may run, such as 0-3 or 0,2 (default: all)",
		},
		{
			Path: "task.container.oom_score_adj", Title: "OOM score", Flag: "oom-score-adj", Value: "N", kind: signed,
			Help: "Adjust the out-of-memory score, from -1000 to 1000. When memory runs out, the kernel kills programs with a higher score " +
				"first (default 0)",
		},
		{
			Path: "task.limits.pids", Title: "Process limit", Flag: "limit-pids", Aliases: "pids-limit", Value: "N",
			Help: "Maximum number of processes in each task (default 0: unlimited)",
		},
		{
			Path: "task.reservations.nano_cpus", Title: "Reserved CPUs", Flag: "reserve-cpu", Value: "N",
			Help: "CPUs to reserve for each task, such as 0.5. A task starts only on a node that has this much unreserved",
			kind: cpus,
		},
		{
			Path: "task.reservations.memory_bytes", Title: "Reserved memory", Flag: "reserve-memory", Aliases: "memory-reservation", Value: "BYTES",
			Help: "Memory to reserve for each task, such as 128m. A task starts only on a node that has this much unreserved",
			kind: memory,
		},
		{
			Path: "task.reservations.devices", Title: "Reserved devices", Flag: "generic-resource", Value: "KIND=N",
			Help: "Devices to reserve for each task, such as nvidia.com/gpu=2. nvidia.com/gpu=all reserves all of a node's devices of this " +
				"kind. `node describe` lists the kinds, which come from the node's CDI (Container Device Interface) files. You can write " +
				"gpu=2 if only one kind is named gpu",
			Item: "a device reservation", Key: "KIND", kind: deviceCounts, apply: applyDevices,
		},
		{
			Path: "task.reservations.devices", Flag: "gpus", Value: "N",
			Help: "GPUs to reserve for each task: a number, or all. This is the same as --generic-resource gpu=N",
			kind: gpuCount, apply: applyGPUs,
		},
	}},
	{Title: "Restart", Services: true, Fields: []*Field{
		{
			Path: "task.restart.condition", Title: "Condition", Flag: "restart-condition", Value: "WHEN",
			Help: "When to restart a program that exits. Values: any (always), on-failure or none (default any)",
		},
		{
			Path: "task.restart.delay", Title: "Delay", Flag: "restart-delay", Value: "DURATION",
			Help: "Delay before the first restart. The delay doubles with each further restart (default: the first restart is immediate, " +
				"the second waits 1s)",
		},
		{
			Path: "task.restart.max_delay", Title: "Longest delay", Flag: "restart-max-delay", Value: "DURATION",
			Help: "Maximum delay before a restart (default 60s)",
		},
		{
			Path: "task.restart.max_attempts", Title: "Attempts", Flag: "restart-max-attempts", Value: "N",
			Help: "Maximum number of restarts on the same node. After that, Warren replaces the task, possibly on another node (default " +
				"unlimited)",
			kind: attempts,
		},
		{
			Path: "task.restart.window", Title: "Window", Flag: "restart-window", Value: "DURATION",
			Help: "Reset the restart count after the program has run this long (default 5m)",
		},
	}},
	{Title: "Placement", Fields: []*Field{
		{
			Path: "placement.constraints", Title: "Constraints", Flag: "constraint", Value: "EXPRESSION",
			Help: "Run only on nodes that match, such as node.labels.zone==eu. Another example: node.role==worker",
			Item: "a placement constraint", Key: "EXPRESSION", kind: constraint,
		},
		{
			Path: "placement.spread", Title: "Spread over", Flag: "placement-pref", Only: "create,update,job", Value: "spread=LABEL",
			Help: "Spread tasks evenly over groups of nodes. For example, spread=node.labels.zone groups the nodes by their label zone",
			Item: "a placement preference", Key: "spread=LABEL", kind: spread,
		},
		{
			Path: "placement.max_replicas_per_node", Title: "Tasks per node", Flag: "replicas-max-per-node", Only: "create,update,job", Value: "N",
			Help: "Maximum number of the service's tasks on one node (default 0: unlimited)",
		},
		{
			Path: "placement.platforms", Title: "Platforms", Flag: "platform", Value: "OS/ARCH",
			Help: "Use only nodes of this platform, such as linux/arm64; repeatable (default: the platforms of the image)", kind: optional(platform),
		},
		{Path: "placement.image_platforms", Title: "Platforms of the image"},
		{
			Path: "node_loss", Title: "On node loss", Flag: "on-node-loss", Value: "ACTION",
			Help: "What happens to the tasks of a failed node. replace starts them on other nodes. wait waits until the node is back. " +
				"wait=1h waits one hour, then replaces them (default: wait if the tasks have volumes on the node, otherwise replace)",
			kind: message(parseNodeLoss, formatNodeLoss, nil),
		},
	}},
	{Title: "Health check", Services: true, Fields: []*Field{
		{Path: "task.health", Title: "Probe", kind: message(nil, formatProbe, nil)},
		{
			Path: "task.health.exec", Flag: "health-cmd", Value: "COMMAND",
			Help: "Health check: run this shell command in the container (default: the image's HEALTHCHECK)",
			kind: message(parseExecProbe, formatExecProbe, nil),
		},
		{
			Path: "task.health.http", Flag: "health-http", Value: "PORT[/PATH]",
			Help: "Health check: send an HTTP request, such as 8080/healthz",
			kind: message(parseHTTPProbe, formatHTTPProbe, nil), apply: applyHTTPProbe,
		},
		{
			Path: "task.health.tcp", Flag: "health-tcp", Value: "PORT",
			Help: "Health check: open a TCP connection to this port",
			kind: message(parseTCPProbe, formatTCPProbe, nil),
		},
		{
			Path: "task.health.grpc", Flag: "health-grpc", Value: "PORT[/SERVICE]",
			Help: "Health check: call the gRPC health service on this port",
			kind: message(parseGRPCProbe, formatGRPCProbe, nil), apply: applyGRPCProbe,
		},
		{Path: "task.health.http.method", Flag: "health-method", Value: "METHOD", Help: "HTTP method for --health-http (default GET)", kind: upper},
		{
			Path: "task.health.http.headers", Title: "Headers", Flag: "health-header", Value: "NAME:VALUE",
			Help: "Request header for --health-http; repeatable",
			kind: optional(header),
		},
		{
			Path: "task.health.http.status", Title: "Status", Flag: "health-status", Value: "STATUS",
			Help: "HTTP status codes that count as healthy. Examples: 200,204 or 200-299 (default 200-399)",
		},
		{
			Path: "task.health.http.body", Title: "Body", Flag: "health-body", Value: "REGEXP",
			Help: "Regular expression that the HTTP response body must match",
		},
		{
			Path: "task.health.http.tls", Flag: "health-tls",
			Help:  "Use TLS for --health-http or --health-grpc. The gRPC check accepts any certificate",
			apply: applyProbeTLS,
		},
		{Path: "task.health.http.tls_skip_verify", Flag: "health-tls-skip-verify", Help: "Accept any TLS certificate in the HTTP health check"},
		{
			Path: "task.health.http.server_name", Title: "Server name", Flag: "health-server-name", Value: "NAME",
			Help: "Name to expect in the certificate of the HTTP health check (default: the name in the Host header)",
		},
		{
			Path: "task.health.interval", Title: "Interval", Flag: "health-interval", Value: "DURATION",
			Help: "Time between health checks (default 30s)",
			kind: usualDuration,
		},
		{
			Path: "task.health.timeout", Title: "Timeout", Flag: "health-timeout", Value: "DURATION",
			Help: "Time limit for one health check (default 30s)",
			kind: usualDuration,
		},
		{
			Path: "task.health.retries", Title: "Retries", Flag: "health-retries", Value: "N",
			Help: "Failed checks in a row that make a task unhealthy (default 3)",
		},
		{
			Path: "task.health.success_threshold", Title: "Success threshold", Flag: "health-success-threshold", Value: "N",
			Help: "Successful checks in a row that make a task healthy again (default 1)",
		},
		{
			Path: "task.health.start_period", Title: "Start period", Flag: "health-start-period", Value: "DURATION",
			Help: "Start-up time during which failed checks do not count (default 0s)",
			kind: usualDuration,
		},
		{
			Path: "task.health.start_interval", Title: "Start interval", Flag: "health-start-interval", Value: "DURATION",
			Help: "Maximum time between checks until the first one succeeds (default 5s)",
			kind: usualDuration,
		},
		{
			Path: "task.health.on_failure", Title: "On failure", Flag: "health-on-failure", Value: "ACTION",
			Help: "What to do with an unhealthy task: restart or withdraw. With withdraw, the task keeps running, but gets no new " +
				"connections (default restart)",
		},
		{Path: "task.health.disabled", Flag: "no-healthcheck", Help: "Disable health checks, including the image's HEALTHCHECK"},
	}},
	{Title: "Update", Services: true, Fields: []*Field{
		{
			Path: "update.strategy", Title: "Strategy", Flag: "update-strategy", Aliases: "strategy", Value: "STRATEGY",
			Help: "How to update: rolling, blue-green or canary. rolling replaces the tasks step by step. blue-green starts all new tasks, " +
				"then switches all traffic to them. canary first sends only a part of the traffic to new tasks (default rolling)",
		},
		{
			Path: "update.canary", Title: "Canary", Flag: "update-canary", Aliases: "canary,weight", Value: "STEPS",
			Help: "Percentage of traffic for new tasks in each canary step. Write each step as PERCENT or PERCENT:DURATION, and separate " +
				"the steps with commas. A step without a duration lasts until you run `service promote`. For example, 10,50:5m sends " +
				"the new tasks 10 % of new connections until you promote, and then 50 % for 5 minutes (default 10)",
			kind: canary,
		},
		{
			Path: "update.keep", Title: "Keep old tasks", Flag: "update-keep", Aliases: "keep", Value: "DURATION",
			Help: "How long old tasks keep running after a blue-green switch (default 5m)",
		},
		{
			Path: "update.manual", Title: "Switch when promoted", Flag: "update-manual", Aliases: "manual-promote",
			Help: "Wait for `service promote` before a blue-green switch",
		},
		{Path: "update.parallelism", Title: "Parallelism", Flag: "update-parallelism", Value: "N", Help: "Number of tasks to replace at a time; 0 for all at once (default 1)", kind: parallelism},
		{Path: "update.delay", Title: "Delay", Flag: "update-delay", Value: "DURATION", Help: "Delay between task replacements in an update (default 0s)"},
		{
			Path: "update.order", Title: "Order", Flag: "update-order", Value: "ORDER",
			Help: "Order of a replacement: start-first or stop-first. start-first starts the new task before the old task stops (default: " +
				"stop-first if both tasks would write to the same files, or need the same host port or device; otherwise start-first)",
		},
		{
			Path: "update.monitor", Title: "Monitor", Flag: "update-monitor", Value: "DURATION",
			Help: "How long a new task must run without a failure. An update waits for this time only twice: after it has started the " +
				"first new tasks, and at its end. In between, it replaces tasks without this wait (default 5s)",
		},
		{
			Path: "update.max_failure_ratio", Title: "Failure ratio", Flag: "update-max-failure-ratio", Value: "RATIO",
			Help: "Fraction of tasks that may fail in an update, such as 0.2. If more tasks fail, the update fails (default 0)",
			kind: ratio,
		},
		{Path: "update.failure_action", Title: "Failure action", Flag: "update-failure-action", Value: "ACTION", Help: "What to do when a rollout fails: rollback, pause or continue (default rollback)"},
		{
			Path: "update.progress_deadline", Title: "Progress deadline", Flag: "update-progress-deadline", Value: "DURATION",
			Help: "Fail the update if it makes no progress for this long (default 10m)",
			kind: usualDuration,
		},
		{
			Path: "update.request_check", Title: "Request check", Flag: "update-request-check", Value: "STATE",
			Help: "Fail the update if web errors increase: on or off. Warren compares the error rates of the old and the new revision on " +
				"the service's routes (default on; off for services created by Warren 0.3 or older)",
		},
		{
			Path: "update.max_unavailable", Title: "Max unavailable", Flag: "update-max-unavailable", Aliases: "max-unavailable", Value: "N",
			Help: "Number of tasks that may be down while Warren moves tasks. Applies when `node drain` or a rebalance moves them to " +
				"other nodes, and only with --update-order stop-first (default: --update-parallelism)",
		},
	}},
	{Title: "Automatic updates", Services: true, Fields: []*Field{
		{
			Path: "auto_update.level", Title: "Images", Flag: "auto-update", Only: "create,update", Value: "IMAGES",
			Help: "Update to newer images automatically. Values: tag (new builds of the same tag), patch (also from 1.27.3 to 1.27.4), " +
				"minor (also from 1.27.3 to 1.28.0) or never (no automatic updates) (default never)",
			kind: choice(warrenv1.AutoUpdateLevel(0).Descriptor(), "default"), apply: applyAutoUpdate,
		},
		{
			Path: "auto_update.window", Title: "Window", Flag: "auto-update-window", Only: "create,update", Value: "CRON",
			Help: "When automatic updates may start, as a cron expression in UTC. For example, '* 2-4 * * *' means 2:00 to 4:59 (default: " +
				"at any time)",
		},
		{
			Path: "auto_update.min_age", Title: "Minimum age", Flag: "auto-update-min-age", Only: "create,update", Value: "DURATION",
			Help: "Delay before an automatic update, such as 3d. The delay starts when Warren first sees the newer image (default 0s)",
		},
	}},
	{Title: "Backup", Fields: []*Field{ // only stacks have such backups, so only Compose files set these fields
		{Path: "backup.command", Title: "Command", kind: commandLine},
		{Path: "backup.restore_command", Title: "Restore command", kind: commandLine},
		{Path: "backup.command_mounts", Title: "Instead of"},
		{Path: "backup.file_mounts", Title: "Plain files"},
		{Path: "backup.skipped_mounts", Title: "Not saved"},
		{Path: "backup.rehearsal_check", Title: "Checks rehearsals"},
		{Path: "backup.rehearsal_empty", Title: "May start empty"},
		{Path: "backup.needs_outside", Title: "Needs the outside"},
	}},
	{Title: "Rollback", Services: true, Fields: []*Field{
		{Path: "rollback.parallelism", Title: "Parallelism", Flag: "rollback-parallelism", Value: "N", Help: "Number of tasks to replace at a time in a rollback; 0 for all at once (default: as in an update)", kind: parallelism},
		{
			Path: "rollback.delay", Title: "Delay", Flag: "rollback-delay", Value: "DURATION",
			Help: "Delay between task replacements in a rollback (default: as in an update)",
		},
		{
			Path: "rollback.order", Title: "Order", Flag: "rollback-order", Value: "ORDER",
			Help: "Order of a replacement in a rollback: start-first or stop-first (default: as in an update)",
		},
		{
			Path: "rollback.monitor", Title: "Monitor", Flag: "rollback-monitor", Value: "DURATION",
			Help: "How long a task must run without a failure in a rollback (default: as in an update)",
		},
		{
			Path: "rollback.max_failure_ratio", Title: "Failure ratio", Flag: "rollback-max-failure-ratio", Value: "RATIO",
			Help: "Fraction of tasks that may fail in a rollback, such as 0.2. If more tasks fail, the rollback fails (default: as in an " +
				"update)",
			kind: ratio,
		},
		{Path: "rollback.failure_action", Title: "Failure action", Flag: "rollback-failure-action", Value: "ACTION", Help: "What to do when a rollback fails: pause or continue (default pause)", kind: choice(warrenv1.FailureAction(0).Descriptor(), "rollback")},
	}},
}

// fields contains the fields of all groups. The function `init` fills it, because functions in
// `groups` use `fields`, and Go does not allow a variable to depend on itself in its initial value.
var fields []*Field

func init() {
	for _, g := range groups {
		fields = append(fields, g.Fields...)
	}
}

// Section contains the fields of one group that a page shows.
type Section struct {
	Title string
	Facts []Fact
}

// Fact is a field that is set, with its values in the format of flags.
type Fact struct {
	Title  string
	Values []string
}

// Describe returns the fields of a service that are set and have a title.
func Describe(spec *warrenv1.ServiceSpec) (sections []Section) {
	for _, g := range groups {
		s := Section{Title: g.Title}
		for _, f := range g.Fields {
			if f.Title == "" {
				continue
			}
			values := f.Get(spec)
			if f.Value == "" && slices.Equal(values, []string{"true"}) {
				values = []string{"yes"} // a switch
			}
			if values != nil {
				s.Facts = append(s.Facts, Fact{f.Title, values})
			}
		}
		if s.Facts != nil {
			sections = append(sections, s)
		}
	}
	return sections
}
