package clusterspec

import (
	"fmt"
	"regexp"
	"unicode/utf8"

	"buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// LabelRule explains the pattern of a cluster's name, and of other DNS labels.
const LabelRule = "must be a DNS label: 1 to 63 characters of a-z, 0-9 and -, starting and ending with a letter or digit"

// CheckLimits checks a spec against the limits that the .proto files declare for its durations,
// numbers and strings. Managers use the library protovalidate instead, which knows all kinds of rules,
// but would add an interpreter of CEL to warrenctl.
func CheckLimits(spec *warrenv1.ClusterSpec) []reason.Problem {
	return checkLimits("spec", spec.ProtoReflect())
}

func checkLimits(path string, m protoreflect.Message) (broken []reason.Problem) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if !m.Has(field) || field.IsList() || field.IsMap() {
			continue
		}
		at := path + "." + string(field.Name())
		rules, _ := proto.GetExtension(field.Options(), validate.E_Field).(*validate.FieldRules)
		if message := exceeds(m.Get(field), rules); message != "" {
			broken = append(broken, reason.NewProblem("limit", message, at))
		} else if field.Message() != nil {
			broken = append(broken, checkLimits(at, m.Get(field).Message())...)
		}
	}
	return broken
}

// exceeds returns the limit that a value violates, or an empty string.
func exceeds(value protoreflect.Value, rules *validate.FieldRules) string {
	durations, numbers, text := rules.GetDuration(), rules.GetUint32(), rules.GetString()
	switch {
	case durations.HasGte() && durations.HasLte():
		given, _ := value.Message().Interface().(*durationpb.Duration)
		if d, least, most := given.AsDuration(), durations.GetGte().AsDuration(), durations.GetLte().AsDuration(); d < least || d > most {
			return fmt.Sprintf("must be from %s to %s", times.FormatDuration(least), times.FormatDuration(most))
		}
	case numbers.HasLte() && value.Uint() > uint64(numbers.GetLte()):
		return fmt.Sprintf("must be at most %d", numbers.GetLte())
	case text.HasMaxLen() && uint64(utf8.RuneCountInString(value.String())) > text.GetMaxLen():
		return fmt.Sprintf("must be at most %d characters", text.GetMaxLen())
	case text.HasPattern() && !regexp.MustCompile(text.GetPattern()).MatchString(value.String()):
		return LabelRule // of the settings of a new cluster, only the name has a pattern
	}
	return ""
}
