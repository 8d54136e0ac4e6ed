package dockerapi

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// fieldClasses classifies all fields of ServiceSpec, and of the messages in it. Each line names a message,
// its fields that are translated for Docker's API, and after the bar those that are Warren's own. A field
// with an exclamation mark can give a task access to its node, and all others are harmless. A field that
// contains a message has a property if one of the message's fields has it.
const fieldClasses = `
ServiceSpec       name labels replicated global replicated_job global_job task! placement update rollback
ServiceSpec       networks endpoint | node_loss depends_on job routes alerts auto_update shared_auths backup
ServiceBackup     | command restore_command command_mounts file_mounts skipped_mounts rehearsal_check rehearsal_empty needs_outside
ReplicatedMode    replicas |
ReplicatedJobMode replicas max_concurrent |
JobPolicy         | timeout keep
Placement         constraints spread max_replicas_per_node | platforms image_platforms
TaskSpec          container! limits reservations restart network! log! force host_ports health
TaskSpec          | attached pre_start! post_start! pre_stop! sharing!
Sharing           | network pid! ipc! uts! volumes_from
ContainerSpec     image command args env workdir user groups hostname mounts! labels read_only cap_add! cap_drop
ContainerSpec     ulimits sysctls stop_signal stop_grace_period init no_new_privileges seccomp! tty stdin secrets
ContainerSpec     hosts dns | drain_period shm_size_bytes devices! privileged! docker_socket!
Mount             type! source! target read_only tmpfs_size_bytes tmpfs_mode tmpfs_options volume! | step path
VolumeMount       no_copy subpath driver options! labels | files folder!
VolumeFolder      | path file node_path!
ContainerSpec     oom_score_adj! | domainname cpu_shares! cpuset umask device_cgroup_rules! host_cgroups!
Device            | source! target permissions
Ulimit            name soft hard |
SecretUse         kind name target uid gid mode | env on_change signal version pinned step
HostEntry         name address |
DnsConfig         servers search options |
Resources         nano_cpus memory_bytes pids memory_swap_bytes devices |
RestartPolicy     condition delay max_attempts window | max_delay
LogOptions        max_size_bytes max_files driver options! | service_size_bytes
PortSpec          name protocol target published | address client_address
HealthCheck       exec disabled interval timeout start_period start_interval retries
HealthCheck       | http tcp grpc success_threshold on_failure
ExecProbe         command shell |
HttpProbe         | port path method headers status body tls tls_skip_verify server_name
TcpProbe          | port
GrpcProbe         | port service tls
Step              | container! network! not_inherited limits per_replica
Hook              | privileged! command user workdir env
UpdatePolicy      parallelism delay order monitor max_failure_ratio failure_action
UpdatePolicy      | progress_deadline max_unavailable strategy canary keep manual request_check
CanaryStep        | weight hold
NetworkAttachment network aliases | addresses
EndpointSpec      mode ports |
NodeLossPolicy    | action wait
Dependency        | service condition optional restart
Route             | host path port scheme protocol strip_path request_headers response_headers auth_secret
Route             | auth_users sticky max_body_bytes timeout allow certificate_secret internal_ca
Route             | forward_auth redirect error_pages guard
ForwardAuth       | backend url headers sign_in middlewares
RouteBackend      | service port path https stack
SharedAuth        | name auth
Redirect          | to temporary
ErrorPage         | statuses config backend
RouteGuard        | allow maintenance
Maintenance       | message page retry_after allow since by
AutoUpdate        | level window min_age pinned_image
`

// class is what a field can do.
type class struct{ hostAccess, translated bool }

func (c class) or(other class) class {
	return class{c.hostAccess || other.hostAccess, c.translated || other.translated}
}

// surroundings contains, for some messages, the other fields without which a field has no effect. The
// test tries each field in each of them.
var surroundings = map[protoreflect.Name][]string{
	"ServiceSpec":       {`{"name": "web", "task": {"container": {}}}`},
	"TaskSpec":          {`{"container": {}}`},
	"ReplicatedJobMode": {`{"replicas": 9}`},
	"Mount":             {`{"type": "MOUNT_TYPE_VOLUME"}`, `{"type": "MOUNT_TYPE_TMPFS"}`, `{"type": "MOUNT_TYPE_BIND"}`},
	"SecretUse":         {`{"kind": "SECRET_KIND_SECRET", "name": "key"}`},
	"HostEntry":         {`{"name": "db", "address": "127.0.0.2"}`},
	"Resources":         {`{"memory_bytes": 1}`},
	"LogOptions":        {`{"driver": "LOG_DRIVER_SYSLOG"}`},
	"ExecProbe":         {`{"command": ["true"]}`},
	"NetworkAttachment": {`{"network": "back"}`},
}

// TestEveryFieldOfServiceSpecIsClassified gives each field several values, and compares the class with
// what specs.HostAccess and the translation do.
func TestEveryFieldOfServiceSpecIsClassified(t *testing.T) {
	w := fieldWalk{t: t, declared: map[string]class{}, observed: map[string]class{}, reported: map[string]bool{}}
	for line := range strings.Lines(strings.TrimSpace(fieldClasses)) {
		words, translated := strings.Fields(line), true
		for _, word := range words[1:] {
			if name, hostAccess := strings.CutSuffix(word, "!"); word != "|" {
				w.declared[words[0]+"."+name] = class{hostAccess, translated}
			} else {
				translated = false
			}
		}
	}
	w.message(&warrenv1.ServiceSpec{}, nil, func(m proto.Message) *warrenv1.ServiceSpec { return m.(*warrenv1.ServiceSpec) })
	for _, name := range slices.Sorted(maps.Keys(w.observed)) {
		if declared, ok := w.declared[name]; !ok {
			t.Errorf("%s is not classified: decide whether specs.HostAccess must report it, and whether Docker's API has it; "+
				"then add it to fieldClasses (today: %+v)", name, w.observed[name])
		} else if declared != w.observed[name] {
			t.Errorf("%s is classified as %+v, but behaves as %+v", name, declared, w.observed[name])
		}
		delete(w.declared, name)
	}
	for place, reported := range w.reported { // a privileged step counts as much as a privileged program
		if !reported {
			t.Errorf("specs.HostAccess ignores %s", place)
		}
	}
	for name := range w.declared {
		t.Errorf("%s does not exist: remove it from fieldClasses", name)
	}
}

type fieldWalk struct {
	t                  *testing.T
	declared, observed map[string]class // by MESSAGE.FIELD
	// reported contains each place of a field with host access, and whether specs.HostAccess reports it.
	reported map[string]bool
}

// message tries all fields of the message at a path. The function `spec` returns a spec with a message at
// this path.
func (w *fieldWalk) message(empty proto.Message, path []protoreflect.FieldDescriptor, spec func(proto.Message) *warrenv1.ServiceSpec) (all class) {
	kind := empty.ProtoReflect().Descriptor()
	around := surroundings[kind.Name()]
	if around == nil {
		around = []string{"{}"}
	}
	for i := range kind.Fields().Len() {
		field := kind.Fields().Get(i)
		var found class
		for _, others := range around {
			found = found.or(w.field(w.parse(empty, others), append(slices.Clone(path), field), spec))
		}
		name := fmt.Sprint(kind.Name(), ".", field.Name())
		names := []string{name}
		for _, outer := range slices.Backward(path) {
			names = append(names, string(outer.Name()))
		}
		place := strings.Join(names, " in ")
		if w.declared[name].hostAccess {
			w.reported[place] = w.reported[place] || found.hostAccess
		}
		w.observed[name], all = w.observed[name].or(found), all.or(found)
	}
	return all
}

// field tries the last field of the path in the message `parent`.
func (w *fieldWalk) field(parent proto.Message, path []protoreflect.FieldDescriptor, spec func(proto.Message) *warrenv1.ServiceSpec) (found class) {
	field := path[len(path)-1]
	with := func(value protoreflect.Value) *warrenv1.ServiceSpec {
		changed := proto.Clone(parent)
		changed.ProtoReflect().Set(field, value)
		return spec(changed)
	}
	if m := field.Message(); m != nil && !field.IsMap() && m.Fields().Len() > 0 && m.ParentFile().Package() == "warren.v1" {
		return w.message(newElement(parent, field), path, func(inner proto.Message) *warrenv1.ServiceSpec {
			value := protoreflect.ValueOfMessage(inner.ProtoReflect())
			if field.IsList() {
				list := parent.ProtoReflect().NewField(field)
				list.List().Append(value)
				value = list
			}
			return with(value)
		})
	}
	before := spec(parent)
	for _, sample := range samples(field) {
		value := w.parse(parent, fmt.Sprintf(`{%q: %s}`, field.Name(), sample)).ProtoReflect().Get(field)
		after := with(value)
		found = found.or(class{
			hostAccess: slices.ContainsFunc(specs.HostAccess(after.GetTask()), func(access string) bool {
				return !slices.Contains(specs.HostAccess(before.GetTask()), access)
			}),
			translated: hasValue(w.throughDocker(after), path, value) && !hasValue(w.throughDocker(before), path, value),
		})
	}
	return found
}

func newElement(parent proto.Message, field protoreflect.FieldDescriptor) proto.Message {
	value := parent.ProtoReflect().NewField(field)
	if field.IsList() {
		value = value.List().NewElement()
	}
	return value.Message().Interface()
}

// samples returns values of a field in JSON. Some of them reach the node if the field can do this.
func samples(field protoreflect.FieldDescriptor) (all []string) {
	switch kind := field.Kind(); {
	case field.IsMap() && field.MapValue().Kind() == protoreflect.StringKind:
		return []string{`{"type": "none", "o": "bind", "device": "/etc"}`, `{"syslog-address": "unix:///dev/log"}`}
	case field.IsMap():
		return []string{`{"a": 3}`}
	case kind == protoreflect.MessageKind && field.Message().FullName() == "google.protobuf.Duration":
		all = []string{`"3s"`}
	case kind == protoreflect.MessageKind && field.Message().FullName() == "google.protobuf.Timestamp":
		all = []string{`"2026-01-02T03:04:05Z"`}
	case kind == protoreflect.MessageKind:
		all = []string{`{}`}
	case kind == protoreflect.EnumKind:
		for i := 1; i < field.Enum().Values().Len(); i++ {
			all = append(all, fmt.Sprint(field.Enum().Values().Get(i).Number()))
		}
	case kind == protoreflect.StringKind:
		all = []string{`"/etc"`, `"a=b"`, `"127.0.0.1"`, `"host"`}
	case field.Name() == "oom_score_adj", field.Name() == "cpu_shares":
		all = []string{`-5`, `2048`}
	case kind == protoreflect.BoolKind:
		all = []string{`true`}
	default:
		all = []string{`3`}
	}
	for i := 0; field.IsList() && i < len(all); i++ {
		all[i] = "[" + all[i] + "]"
	}
	return all
}

// parse returns a new message of the same type as `like`.
func (w *fieldWalk) parse(like proto.Message, text string) proto.Message {
	m := like.ProtoReflect().New().Interface()
	if err := protojson.Unmarshal([]byte(text), m); err != nil {
		w.t.Fatalf("%s: %v: add a value of this type to the function samples", text, err)
	}
	return m
}

// throughDocker returns what remains of a spec that a client of Docker's API reads and sends back, or nil
// if the API refuses it.
func (w *fieldWalk) throughDocker(spec *warrenv1.ServiceSpec) *warrenv1.ServiceSpec {
	n := &names{networksHidden: true}
	var sent swarm.ServiceSpec
	text, err := json.Marshal(n.toDocker(spec))
	if err != nil || json.Unmarshal(text, &sent) != nil {
		w.t.Fatalf("%v is not JSON: %v", spec, err)
	}
	back, _ := n.fromDocker(&sent)
	return back
}

// hasValue reports whether a spec has the value at a path. In lists of messages, the path leads to the first
// element.
func hasValue(spec *warrenv1.ServiceSpec, path []protoreflect.FieldDescriptor, value protoreflect.Value) bool {
	at := protoreflect.ValueOfMessage(spec.ProtoReflect())
	for i, field := range path {
		if !at.Message().Has(field) {
			return false
		}
		if at = at.Message().Get(field); field.IsList() && i < len(path)-1 {
			at = at.List().Get(0)
		}
	}
	return at.Equal(value)
}
