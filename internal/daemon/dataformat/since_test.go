package dataformat

import (
	"compress/gzip"
	"io"
	"maps"
	"os"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/pki"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// released returns a function that reports whether the API in a file of `buf build` has a field or an
// enum value.
func released(t *testing.T, path string) func(protoreflect.Descriptor) bool {
	t.Helper()
	must := func(err error) {
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	file, err := os.Open(path)
	must(err)
	defer file.Close()
	unpacked, err := gzip.NewReader(file)
	must(err)
	data, err := io.ReadAll(unpacked)
	must(err)
	set := &descriptorpb.FileDescriptorSet{}
	must(proto.Unmarshal(data, set))
	files, err := protodesc.NewFiles(set)
	must(err)
	return func(d protoreflect.Descriptor) bool {
		_, err := files.FindDescriptorByName(d.FullName())
		return err == nil
	}
}

// marked returns the fields or values of each message and enum that the state or a user's request can
// contain.
func marked() map[protoreflect.FullName][]protoreflect.Descriptor {
	all := map[protoreflect.FullName][]protoreflect.Descriptor{}
	var add func(protoreflect.MessageDescriptor)
	add = func(m protoreflect.MessageDescriptor) {
		if all[m.FullName()] != nil || m.ParentFile().Package() == "google.protobuf" {
			return
		}
		for i := range m.Fields().Len() {
			field := m.Fields().Get(i)
			all[m.FullName()] = append(all[m.FullName()], field)
			if field.IsMap() {
				field = field.MapValue()
			}
			if field.Message() != nil {
				add(field.Message())
			}
			if e := field.Enum(); e != nil && all[e.FullName()] == nil {
				for j := range e.Values().Len() {
					all[e.FullName()] = append(all[e.FullName()], e.Values().Get(j))
				}
			}
		}
	}
	add((&statev1.Entry{}).ProtoReflect().Descriptor())
	for method := range access.Methods() {
		if slices.ContainsFunc(access.Declared(method).GetRoles(), pki.IsUser) {
			add(method.Input())
		}
	}
	return all
}

func TestNewFieldsAndValuesNameTheirFormat(t *testing.T) {
	needsNoMark := released(t, "testdata/api-0.3.0.binpb.gz")
	inLastRelease := released(t, "../../../tools/released-api.binpb.gz")
	all := marked()
	var lastReleased uint32
	for _, d := range slices.Concat(slices.Collect(maps.Values(all))...) {
		if inLastRelease(d) {
			lastReleased = max(lastReleased, sinceOf(d).GetFormat())
		}
	}
	for _, members := range all {
		oldest := Manager() // the format of the message or the enum
		for _, d := range members {
			oldest = min(oldest, sinceOf(d).GetFormat())
		}
		for _, d := range members {
			since := sinceOf(d)
			decided := since.GetEarlier() != warrenv1.Earlier_EARLIER_UNSPECIFIED
			switch {
			case since == nil && needsNoMark(d):
			case since.GetFormat() == 0:
				t.Errorf("%s does not say since which format it exists: see since.proto", d.FullName())
			case since.GetFormat() > Manager():
				t.Errorf("%s needs format %d, but the managers have only %d", d.FullName(), since.GetFormat(), Manager())
			case !decided && (since.GetFormat() > oldest || !inLastRelease(d) && slices.ContainsFunc(members, inLastRelease)):
				t.Errorf("%s is newer than %s: set `earlier`", d.FullName(), d.Parent().Name())
			case decided && since.GetEarlier() != warrenv1.Earlier_EARLIER_HARMLESS && !inLastRelease(d) &&
				since.GetFormat() <= lastReleased:
				t.Errorf("%s needs a new format: the last release has format %d without it", d.FullName(), lastReleased)
			}
		}
	}
}

func TestNewerFindsFieldsAndValues(t *testing.T) {
	container := func(c *warrenv1.ContainerSpec) *warrenv1.ServiceSpec {
		return &warrenv1.ServiceSpec{Name: "web", Task: &warrenv1.TaskSpec{Container: c}}
	}
	ipc := func(value string) *warrenv1.TaskSpec {
		return &warrenv1.TaskSpec{Sharing: &warrenv1.Sharing{Ipc: value}}
	}
	readAll := container(&warrenv1.ContainerSpec{DockerSocket: warrenv1.DockerSocket_DOCKER_SOCKET_READ_ALL})
	for name, c := range map[string]struct {
		m      proto.Message
		format uint32
		want   []string
	}{
		"old fields":      {container(&warrenv1.ContainerSpec{Image: "a", ReadOnly: true}), 1, nil},
		"optional zero":   {container(&warrenv1.ContainerSpec{Umask: new(uint32(0))}), 3, []string{"service web: umask"}},
		"enum value":      {readAll, 3, []string{"service web: --docker-socket read-all"}},
		"field and value": {readAll, 2, []string{"service web: --docker-socket", "service web: --docker-socket read-all"}},
		"format reached":  {readAll, 4, nil},
		"in a list": {
			&warrenv1.StackSpec{Networks: []*warrenv1.NetworkSpec{{Name: "front"}, {Name: "back", Internal: true}}},
			3, []string{"network back: internal networks"},
		},
		"in a map": {
			&warrenv1.ClusterSpec{StackQuotas: map[string]*warrenv1.StackQuota{"shop": {MirroredBytes: 1}}},
			3, []string{"quotas for mirrored volumes"},
		},
		"excepted value": {ipc("shareable"), 3, []string{"ipc: shareable"}},
		"other value":    {ipc("host"), 3, []string{"ipc: shareable", "shared namespaces"}},
	} {
		var got []string
		for _, u := range Newer(c.m, c.format) {
			got = append(got, u.Owner+u.Name)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
