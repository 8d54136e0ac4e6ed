package composefile

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
)

// keys lists fields of a message that each become one key of a Compose file, as "FIELD KEY". Both are
// paths. If the key is missing, it is the same as the field.
type keys []string

var (
	programKeys   = keys{"image", "command entrypoint", "args command"}
	containerKeys = keys{
		"workdir working_dir", "user", "groups group_add", "hostname", "init", "tty", "stdin stdin_open", "read_only",
		"labels", "dns.servers dns", "dns.search dns_search", "dns.options dns_opt", "cap_add", "cap_drop", "privileged",
		"sysctls", "shm_size_bytes shm_size", "stop_signal", "stop_grace_period",
		"domainname", "cpu_shares", "cpuset", "oom_score_adj", "device_cgroup_rules",
	}
	stepKeys = keys{
		"per_replica", "network network_mode", "limits.nano_cpus cpus", "limits.memory_bytes mem_limit",
		"limits.memory_swap_bytes memswap_limit", "limits.pids pids_limit",
	}
	hookKeys   = keys{"command", "user", "privileged", "workdir working_dir"}
	mountKeys  = keys{"type", "source", "target", "read_only", "volume.no_copy volume.nocopy", "volume.subpath", "volume.labels"}
	volumeKeys = keys{"options driver_opts", "mirrored x-warren.mirrored", "size_bytes x-warren.size"}
	secretKeys = keys{"name source", "target"}
	portKeys   = keys{"name", "target", "published", "protocol", "address host_ip", "client_address x-warren.client-address"}
	routeKeys  = keys{
		"host", "path", "port", "strip_path strip-path", "auth_secret auth", "auth_users auth-user", "sticky",
		"max_body_bytes max-body", "timeout", "allow", "certificate_secret certificate", "internal_ca internal-ca",
		"request_headers header", "response_headers response-header",
	}
	scheduleKeys = keys{"cron", "timezone", "overlap", "missed", "paused"}
	healthKeys   = keys{"disabled disable", "interval", "timeout", "retries", "start_period", "start_interval"}.
			below("task.health", "healthcheck")
	policyKeys = keys{"parallelism", "delay", "order", "monitor", "failure_action", "max_failure_ratio"}
	deployKeys = slices.Concat(
		keys{"max_size_bytes max-size", "max_files max-file"}.below("task.log", "logging.options"),
		keys{
			"task.limits.memory_swap_bytes memswap_limit", "labels deploy.labels", "endpoint.mode deploy.endpoint_mode",
			"placement.constraints deploy.placement.constraints",
			"placement.max_replicas_per_node deploy.placement.max_replicas_per_node",
		},
		keys{"nano_cpus cpus", "memory_bytes memory", "pids"}.below("task.limits", "deploy.resources.limits"),
		keys{"nano_cpus cpus", "memory_bytes memory"}.below("task.reservations", "deploy.resources.reservations"),
		keys{"condition", "delay", "window"}.below("task.restart", "deploy.restart_policy"),
		policyKeys.below("update", "deploy.update_config"),
		policyKeys.below("rollback", "deploy.rollback_config"),
	)
	// flagKeys are the flags of `warrenctl service create`, which stand below x-warren.
	flagKeys = keys{
		"alerts", "replicated_job.max_concurrent max-concurrent", "job.timeout job-timeout", "job.keep job-keep",
		"placement.platforms platform", "task.container.drain_period stop-drain-period",
		"task.container.docker_socket docker-socket", "task.log.service_size_bytes log-size",
		"task.restart.max_delay restart-max-delay", "task.restart.max_attempts restart-max-attempts",
		"task.health.tcp.port health-tcp", "task.health.grpc.tls health-tls", "task.health.http.method health-method",
		"task.health.http.headers health-header", "task.health.http.status health-status", "task.health.http.body health-body",
		"task.health.http.tls health-tls", "task.health.http.tls_skip_verify health-tls-skip-verify",
		"task.health.http.server_name health-server-name", "task.health.success_threshold health-success-threshold",
		"task.health.on_failure health-on-failure", "update.strategy update-strategy", "update.keep update-keep",
		"update.manual update-manual", "update.progress_deadline update-progress-deadline",
		"update.max_unavailable update-max-unavailable", "update.request_check update-request-check",
		"auto_update.level auto-update", "auto_update.window auto-update-window", "auto_update.min_age auto-update-min-age",
		"backup.command backup-command", "backup.restore_command restore-command",
		"backup.rehearsal_check rehearsal-check", "backup.rehearsal_empty rehearsal-empty", "backup.needs_outside needs-outside",
	}.below("", "x-warren")
)

// below returns the keys with a prefix for the fields, which can be empty, and one for the keys.
func (k keys) below(field, key string) (all keys) {
	for _, entry := range k {
		from, to, _ := strings.Cut(entry, " ")
		all = append(all, strings.TrimPrefix(field+"."+from, ".")+" "+key+"."+cmp.Or(to, from))
	}
	return all
}

// move writes the fields that are set to a mapping, and clears them in the message.
func (k keys) move(from proto.Message, to *yaml.Node) *yaml.Node {
	for _, entry := range k {
		path, key, _ := strings.Cut(entry, " ")
		m, names := from.ProtoReflect(), strings.Split(path, ".")
		var field protoreflect.FieldDescriptor
		for _, name := range names {
			if field != nil {
				m = m.Get(field).Message()
			}
			field = m.Descriptor().Fields().ByName(protoreflect.Name(name))
		}
		if m.Has(field) {
			set(to, cmp.Or(key, path), convert(field, m.Get(field)))
			m.Clear(field)
		}
	}
	return to
}

// convert returns the value of a field that contains no messages but durations.
func convert(field protoreflect.FieldDescriptor, value protoreflect.Value) *yaml.Node {
	switch {
	case field.IsMap():
		m := mapping()
		for _, key := range sortedKeys(value.Map()) {
			pair(m, key.String(), scalar(field.MapValue(), value.Map().Get(key)))
		}
		return m
	case field.IsList():
		list := &yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
		for i := range value.List().Len() {
			list.Content = append(list.Content, node(scalar(field, value.List().Get(i))))
		}
		return list
	}
	return node(scalar(field, value))
}

func sortedKeys(m protoreflect.Map) (all []protoreflect.MapKey) {
	m.Range(func(key protoreflect.MapKey, _ protoreflect.Value) bool {
		all = append(all, key)
		return true
	})
	slices.SortFunc(all, func(a, b protoreflect.MapKey) int { return cmp.Compare(a.String(), b.String()) })
	return all
}

// scalar returns a single value in the units of Compose files.
func scalar(field protoreflect.FieldDescriptor, value protoreflect.Value) any {
	switch v := value.Interface().(type) {
	case protoreflect.EnumNumber:
		return texts.Enum(dynamicpb.NewEnumType(field.Enum()).New(v))
	case protoreflect.Message:
		if d, ok := v.Interface().(*durationpb.Duration); ok {
			return duration(d)
		}
	case int64:
		if field.Name() == "nano_cpus" {
			return Processors(v)
		}
		if strings.HasSuffix(string(field.Name()), "_bytes") && v > 0 {
			return Size(v)
		}
	}
	return value.Interface()
}

func duration(d *durationpb.Duration) string { return times.FormatDuration(d.AsDuration()) }

// remaining returns a line for each field of a message that is set, such as "task.attached: true".
func remaining(m protoreflect.Message, prefix string) (lines []string) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if !m.Has(field) {
			continue
		}
		path, value := prefix+string(field.Name()), m.Get(field)
		switch nested := field.Message() != nil && field.Message().FullName() != "google.protobuf.Duration"; {
		case field.IsMap():
			for _, key := range sortedKeys(value.Map()) {
				lines = append(lines, line(path+"."+key.String(), value.Map().Get(key).Interface()))
			}
		case field.IsList():
			for n := range value.List().Len() {
				if item := value.List().Get(n); nested {
					lines = append(lines, remaining(item.Message(), fmt.Sprintf("%s[%d].", path, n))...)
				} else {
					lines = append(lines, line(path, scalar(field, item)))
				}
			}
		case nested:
			lines = append(lines, remaining(value.Message(), path+".")...)
		default:
			lines = append(lines, line(path, scalar(field, value)))
		}
	}
	return lines
}

// line returns a field and its value as one line of printable characters, so that it stays a comment.
func line(path string, value any) string {
	quoted := strconv.Quote(fmt.Sprintf("%s: %v", path, value))
	return quoted[1 : len(quoted)-1]
}
