package inputlimit

import (
	"fmt"
	"sync"

	"buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Excess is a list or a map with more entries than its rule in the .proto files allows.
type Excess struct {
	Field        string // such as task.pre_start
	Rule         string // the id that protovalidate has for the rule
	Count, Limit int
}

// Text describes the excess, without the name of the field.
func (e Excess) Text() string {
	return fmt.Sprintf("must have at most %d entries, but has %d", e.Limit, e.Count)
}

// FindExcess returns the first list or map in a message that has too many entries, or nil. Call it
// before other checks: many of them compare each entry with all others.
func FindExcess(m proto.Message) *Excess { return findExcess(m.ProtoReflect()) }

func findExcess(m protoreflect.Message) *Excess {
	for _, f := range countedFields(m.Descriptor()) {
		if !m.Has(f.FieldDescriptor) {
			continue
		}
		if e := f.findExcess(m.Get(f.FieldDescriptor)); e != nil {
			e.Field = string(f.Name()) + e.Field
			return e
		}
	}
	return nil
}

// countedField is a field that has a limit, or contains messages.
type countedField struct {
	protoreflect.FieldDescriptor
	limit int // 0: none
}

// findExcess returns an excess whose path lacks the name of the field.
func (f countedField) findExcess(v protoreflect.Value) (e *Excess) {
	switch {
	case f.IsList() && f.limit > 0 && v.List().Len() > f.limit:
		return &Excess{Rule: "repeated.max_items", Count: v.List().Len(), Limit: f.limit}
	case f.IsMap() && f.limit > 0 && v.Map().Len() > f.limit:
		return &Excess{Rule: "map.max_pairs", Count: v.Map().Len(), Limit: f.limit}
	case f.Message() == nil, f.IsMap() && f.MapValue().Message() == nil:
	case f.IsList():
		for i := range v.List().Len() {
			if e = findExcess(v.List().Get(i).Message()); e != nil {
				e.Field = fmt.Sprintf("[%d].%s", i, e.Field)
				break
			}
		}
	case f.IsMap():
		for key, value := range v.Map().Range {
			if e = findExcess(value.Message()); e != nil {
				e.Field = fmt.Sprintf("[%q].%s", key.String(), e.Field)
				break
			}
		}
	default:
		if e = findExcess(v.Message()); e != nil {
			e.Field = "." + e.Field
		}
	}
	return e
}

// counted has the results of countedFields, by the descriptors of messages.
var counted sync.Map

func countedFields(kind protoreflect.MessageDescriptor) (all []countedField) {
	if known, ok := counted.Load(kind); ok {
		return known.([]countedField)
	}
	for i := range kind.Fields().Len() {
		field := kind.Fields().Get(i)
		if limit := MaxEntries(field); limit > 0 || field.Message() != nil {
			all = append(all, countedField{field, limit})
		}
	}
	counted.Store(kind, all)
	return all
}

// MaxEntries returns how many entries a list or a map may have, or 0 if it has no limit.
func MaxEntries(field protoreflect.FieldDescriptor) int {
	rules, _ := proto.GetExtension(field.Options(), validate.E_Field).(*validate.FieldRules)
	return int(max(rules.GetRepeated().GetMaxItems(), rules.GetMap().GetMaxPairs()))
}
