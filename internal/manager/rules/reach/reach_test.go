package reach

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// namesNothing lists, for each message, the fields with text that name no secret, config, volume, network
// or service.
const namesNothing = `
ScheduleSpec          name labels cron timezone
ScheduledVolumeBackup node
ScheduledRehearsal    stack
S3Settings            region
ServiceSpec           name alerts
Placement             constraints spread platforms image_platforms
ServiceBackup         command restore_command command_mounts file_mounts skipped_mounts
AutoUpdate            window pinned_image
ContainerSpec         command args env workdir user groups hostname domainname labels cap_drop sysctls
ContainerSpec         stop_signal cpuset
Sharing               uts
Step                  not_inherited
Hook                  command user workdir env
Mount                 target tmpfs_options path
VolumeMount           driver labels
VolumeFolder          path
SecretUse             target env signal
Device                target permissions
Ulimit                name
HostEntry             name address
DnsConfig             servers search options
Resources             devices
PortSpec              name address
ExecProbe             command
HttpProbe             path method headers body server_name status
GrpcProbe             service
Route                 request_headers response_headers auth_users allow
ForwardAuth           headers
Redirect              to
ErrorPage             statuses
`

// skipped contains the ends of the paths that the test does not follow, with the reasons.
var skipped = map[string]string{
	"pre_start.container.mounts":  "specs.Check refuses them: they are in the task's container",
	"pre_start.container.secrets": "the same",
	"routes.guard":                "only in the routes that nodes receive",
	"shared_auths":                "admission copies them into the routes that use them",
	"log.options":                 "they can name only the container's secrets; checkLogReceivers checks their addresses",
}

// surroundings contains, for some messages, the other fields without which a field has no effect.
var surroundings = map[protoreflect.Name]string{
	"Mount":                 `{"type": "MOUNT_TYPE_VOLUME", "source": "data"}`,
	"ForwardAuth":           `{"backend": {"service": "gate"}}`,
	"ScheduledStackBackup":  `{"backup": {}}`,
	"ScheduledVolumeBackup": `{"backup": {}}`,
}

const marker = "needle.test"

// TestEveryFieldThatNamesAnObjectIsKnown writes a marker to each field with text, wherever a schedule or its
// service can have this field, and looks for the marker in the result of Of.
func TestEveryFieldThatNamesAnObjectIsKnown(t *testing.T) {
	harmless, seen := map[string]bool{}, map[string]bool{}
	for line := range strings.Lines(strings.TrimSpace(namesNothing)) {
		words := strings.Fields(line)
		for _, field := range words[1:] {
			harmless[words[0]+"."+field] = true
		}
	}
	s := statetest.New(t).Snapshot()
	walk(new(warrenv1.ScheduleSpec).ProtoReflect().Descriptor(), nil, func(path []protoreflect.FieldDescriptor) {
		field := path[len(path)-1]
		name := fmt.Sprintf("%s.%s", field.Parent().Name(), field.Name())
		seen[name] = true
		switch known := isListed(t, s, path); {
		case !known && !harmless[name]:
			t.Errorf("Of ignores %s (%s): add it there if it can name a secret, a config, a volume, a network or a service, "+
				"and otherwise to namesNothing", dotted(path), name)
		case known && harmless[name]:
			t.Errorf("Of lists %s: remove %s from namesNothing", dotted(path), name)
		}
	})
	for name := range harmless {
		if !seen[name] {
			t.Errorf("%s is no field with text: remove it from namesNothing", name)
		}
	}
}

func dotted(path []protoreflect.FieldDescriptor) string {
	var names []string
	for _, field := range path {
		names = append(names, string(field.Name()))
	}
	return strings.Join(names, ".")
}

// walk calls visit with the path of each field with text, and of each map.
func walk(message protoreflect.MessageDescriptor, at []protoreflect.FieldDescriptor, visit func([]protoreflect.FieldDescriptor)) {
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		path := append(slices.Clone(at), field)
		skip := false
		for end := range skipped {
			skip = skip || strings.HasSuffix(dotted(path), "."+end)
		}
		switch {
		case skip:
		case field.IsMap(), field.Kind() == protoreflect.StringKind:
			visit(path)
		case field.Message() != nil:
			walk(field.Message(), path, visit)
		}
	}
}

// isListed reports whether Of returns the text of a field, in one of the forms that names have.
func isListed(t *testing.T, s state.Snapshot, path []protoreflect.FieldDescriptor) bool {
	return slices.ContainsFunc([]string{marker, "/" + marker, specs.ShareService + marker}, func(text string) bool {
		spec := new(warrenv1.ScheduleSpec)
		set(t, spec.ProtoReflect(), path, protoreflect.ValueOfString(text))
		return strings.Contains(strings.ToLower(fmt.Sprint(Of(s, spec))), marker)
	})
}

func set(t *testing.T, m protoreflect.Message, path []protoreflect.FieldDescriptor, text protoreflect.Value) {
	if around := surroundings[m.Descriptor().Name()]; around != "" {
		other := m.New().Interface()
		if err := protojson.Unmarshal([]byte(around), other); err != nil {
			t.Fatal(err)
		}
		proto.Merge(m.Interface(), other)
	}
	switch field := path[0]; {
	case field.IsMap() && field.MapValue().Kind() != protoreflect.StringKind:
		m.Mutable(field).Map().Set(text.MapKey(), m.Mutable(field).Map().NewValue())
	case field.IsMap():
		for _, key := range []string{"device", specs.StackLabel} {
			m.Mutable(field).Map().Set(protoreflect.ValueOfString(key).MapKey(), text)
		}
	case len(path) == 1 && field.IsList():
		m.Mutable(field).List().Append(text)
	case len(path) == 1:
		m.Set(field, text)
	case field.IsList():
		set(t, m.Mutable(field).List().AppendMutable().Message(), path[1:], text)
	default:
		set(t, m.Mutable(field).Message(), path[1:], text)
	}
}

func volumeUses(uses []Use) (all []string) {
	for _, u := range uses {
		if u.Kind == Volume {
			all = append(all, u.Name+" "+Set{}.Add([]Use{u}).Limits(u))
		}
	}
	return all
}

func withMount(m *warrenv1.Mount) *warrenv1.ServiceSpec {
	m.Type = warrenv1.MountType_MOUNT_TYPE_VOLUME
	return &warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Mounts: []*warrenv1.Mount{m}}}}
}

func TestScheduleReachesVolumesOfFutureRuns(t *testing.T) {
	spec := &warrenv1.ScheduleSpec{Name: "report", Action: &warrenv1.ScheduleSpec_Job{
		Job: withMount(&warrenv1.Mount{Source: "{{.Service.Name}}{{.Task.Slot}}", ReadOnly: true}),
	}}
	objects := []state.Object{&warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "report"}, Spec: spec, LastRun: 4}}
	for _, name := range []string{"report-41", "report-52", "report-91", "other-91"} {
		objects = append(objects, &warrenv1.Volume{Meta: &warrenv1.Meta{Id: name}, Spec: &warrenv1.VolumeSpec{Name: name}})
	}
	got := volumeUses(Of(statetest.New(t, objects...).Snapshot(), spec))
	if want := []string{"report-51 read-only", "report-52 read-only", "report-91 read-only"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFillingVolumeWithOtherFilesIsWrite(t *testing.T) {
	s := statetest.New(t, &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v"}, Spec: &warrenv1.VolumeSpec{
		Name: "site", Labels: map[string]string{specs.StackLabel: "blog"}, Folder: &warrenv1.VolumeFolder{Path: "./site"},
	}}).Snapshot()
	for stack, want := range map[string]bool{"blog": false, "shop": true} {
		m := &warrenv1.Mount{Source: "site", ReadOnly: true, Volume: &warrenv1.VolumeMount{Files: specs.FilesName(stack, "./site")}}
		if got := volumeUses(Of(s, withMount(m))); slices.Contains(got, "site writable") != want {
			t.Errorf("with the files of stack %s: got %q", stack, got)
		}
	}
}
