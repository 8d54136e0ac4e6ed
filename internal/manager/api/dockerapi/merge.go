package dockerapi

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// merge changes the spec `current` as a program wants it. The program has read the spec in Docker's
// format, changed it and sent it back. `seen` is what the program has read, and `wanted` what it has
// sent, both converted to Warren's format. A field that is the same in both keeps its current value,
// even if Docker's format cannot express this value.
func merge(current, seen, wanted protoreflect.Message) {
	fields := current.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		before, after := seen.Get(field), wanted.Get(field)
		switch {
		case seen.Has(field) == wanted.Has(field) && before.Equal(after):
		case field.IsList() && field.Message() != nil:
			mergeList(current, field, before.List(), after.List())
		case field.IsMap():
			mergeMap(current.Mutable(field).Map(), before.Map(), after.Map())
		case field.Message() != nil && wanted.Has(field) && current.Has(field):
			merge(current.Mutable(field).Message(), before.Message(), after.Message())
		case wanted.Has(field):
			current.Set(field, after)
		default:
			current.Clear(field)
		}
	}
}

func mergeMap(current, before, after protoreflect.Map) {
	before.Range(func(key protoreflect.MapKey, _ protoreflect.Value) bool {
		if !after.Has(key) {
			current.Clear(key)
		}
		return true
	})
	after.Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
		if !before.Has(key) || !before.Get(key).Equal(value) {
			current.Set(key, value)
		}
		return true
	})
}

// identity contains, for each message that is an element of a list, the fields that tell which element
// it is. They do not change when a program changes the element.
var identity = map[protoreflect.Name][]protoreflect.Name{
	"Mount":             {"target", "step"},
	"PortSpec":          {"protocol", "target", "published"},
	"NetworkAttachment": {"network"},
	"SecretUse":         {"kind", "name", "step"},
	"Ulimit":            {"name"},
	"HostEntry":         {"name", "address"},
}

// mergeList changes a list of messages. The current elements keep their order. Elements that Docker's
// format cannot express stay.
func mergeList(current protoreflect.Message, field protoreflect.FieldDescriptor, before, after protoreflect.List) {
	result := current.NewField(field)
	used := make([]bool, after.Len())
	for have := range elements(current.Get(field).List()) {
		read := position(before, have, nil)
		if read < 0 {
			result.List().Append(protoreflect.ValueOfMessage(have))
			continue
		}
		if i := position(after, have, used); i >= 0 {
			used[i] = true
			merged := proto.Clone(have.Interface()).ProtoReflect()
			merge(merged, before.Get(read).Message(), after.Get(i).Message())
			result.List().Append(protoreflect.ValueOfMessage(merged))
		}
	}
	for i := range after.Len() {
		if !used[i] {
			result.List().Append(after.Get(i))
		}
	}
	if result.List().Len() == 0 {
		current.Clear(field)
		return
	}
	current.Set(field, result)
}

func elements(list protoreflect.List) func(func(protoreflect.Message) bool) {
	return func(yield func(protoreflect.Message) bool) {
		for i := range list.Len() {
			if !yield(list.Get(i).Message()) {
				return
			}
		}
	}
}

// position returns the index of the element that has the identity of another one, or -1. It skips used
// elements.
func position(list protoreflect.List, element protoreflect.Message, used []bool) int {
	for i := range list.Len() {
		if (used == nil || !used[i]) && same(list.Get(i).Message(), element) {
			return i
		}
	}
	return -1
}

func same(a, b protoreflect.Message) bool {
	for _, name := range identity[a.Descriptor().Name()] {
		field := a.Descriptor().Fields().ByName(name)
		if !a.Get(field).Equal(b.Get(field)) {
			return false
		}
	}
	return true
}
