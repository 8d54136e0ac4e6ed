package dataformat

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Use is a field that is set, or an enum value, which an earlier format does not have.
type Use struct {
	// Earlier says what must happen to it in such a format.
	Earlier warrenv1.Earlier
	// Name is its name for users, such as "internal networks".
	Name string
	// Owner is the object that has it, followed by a colon and a space: "service web: ". It is empty
	// if the use is not in a spec with a name.
	Owner string

	message protoreflect.Message
	field   protoreflect.FieldDescriptor
}

// Harmless reports whether the field may be sent and stored in an earlier format.
func (u Use) Harmless() bool { return u.Earlier == warrenv1.Earlier_EARLIER_HARMLESS }

// LeaveOut clears the field in the message that Newer has examined.
func (u Use) LeaveOut() { u.message.Clear(u.field) }

// Newer returns everything in m that a cluster with the given format does not have, according to the
// options `added` and `value_added` in the .proto files. A field comes before the fields inside it.
func Newer(m proto.Message, format uint32) []Use {
	w := walk{format: format}
	w.message(m.ProtoReflect(), "")
	return w.uses
}

type walk struct {
	format uint32
	uses   []Use
}

func (w *walk) message(m protoreflect.Message, owner string) {
	owner = cmp.Or(owner, ownerOf(m))
	fields := m.Descriptor().Fields() // in a fixed order, unlike Range
	for i := range fields.Len() {
		field := fields.Get(i)
		if !m.Has(field) {
			continue
		}
		at, value, since := Use{Owner: owner, message: m, field: field}, m.Get(field), sinceOf(field)
		if len(since.GetExcept()) == 0 || !slices.Contains(since.GetExcept(), value.String()) {
			w.add(at, field, since)
		}
		switch {
		case field.IsMap():
			for _, item := range value.Map().Range {
				w.value(at, field.MapValue(), item)
			}
		case field.IsList():
			for j := range value.List().Len() {
				w.value(at, field, value.List().Get(j))
			}
		default:
			w.value(at, field, value)
		}
	}
}

// value examines one value of the field `at`. For a map, `of` describes the values.
func (w *walk) value(at Use, of protoreflect.FieldDescriptor, value protoreflect.Value) {
	switch {
	case of.Message() != nil:
		w.message(value.Message(), at.Owner)
	case of.Enum() != nil:
		if known := of.Enum().Values().ByNumber(value.Enum()); known != nil {
			w.add(at, known, sinceOf(known))
		}
	}
}

func (w *walk) add(at Use, d protoreflect.Descriptor, since *warrenv1.Since) {
	if since.GetFormat() > w.format && since.GetEarlier() != warrenv1.Earlier_EARLIER_UNSPECIFIED {
		at.Earlier, at.Name = since.GetEarlier(), cmp.Or(since.GetName(), string(d.Name()))
		w.uses = append(w.uses, at)
	}
}

// sinceOf returns the mark of a field or an enum value, or nil.
func sinceOf(d protoreflect.Descriptor) *warrenv1.Since {
	option := warrenv1.E_Added
	if _, isValue := d.(protoreflect.EnumValueDescriptor); isValue {
		option = warrenv1.E_ValueAdded
	}
	since, _ := proto.GetExtension(d.Options(), option).(*warrenv1.Since)
	return since
}

// ownerOf returns "service web: " for the ServiceSpec with the name web, and the like for other specs.
func ownerOf(m protoreflect.Message) string {
	kind, isSpec := strings.CutSuffix(string(m.Descriptor().Name()), "Spec")
	if name := m.Descriptor().Fields().ByName("name"); isSpec && name != nil && m.Has(name) {
		return strings.ToLower(kind) + " " + m.Get(name).String() + ": "
	}
	return ""
}
