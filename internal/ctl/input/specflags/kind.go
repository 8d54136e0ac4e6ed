package specflags

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/times"
)

// kind defines how values are written in flags and in the output of describe commands. parse
// accepts everything that format returns.
type kind struct {
	// flag is the type of the flag's value. The default is text. The command-line parser checks
	// values of other types.
	flag reflect.Type
	// parse parses a value. If it returns an invalid protoreflect.Value, the field stays unset.
	parse  func(text string) (protoreflect.Value, error)
	format func(protoreflect.Value) string
	// key returns the part that identifies an element of a list. By default the whole element
	// identifies it.
	key func(protoreflect.Value) string
	// If keep is set, an existing element keeps its spelling when the same element is added in
	// another spelling.
	keep bool
	// words are the possible values, if there are only a few.
	words []string
	// split and join are set if one flag contains all elements of a list.
	split func(text string) ([]string, error)
	join  func(texts []string) string
}

// kindOf returns the field's kind. The default depends on the field's type in the API.
func (f *Field) kindOf() *kind {
	if f.kind != nil {
		return f.kind
	}
	path := f.descriptors()
	switch fd := path[len(path)-1]; {
	case fd.IsMap():
		return pairs
	case fd.Kind() == protoreflect.EnumKind:
		return choice(fd.Enum())
	case fd.Kind() == protoreflect.MessageKind: // other messages have their own kind
		return duration
	case fd.Kind() == protoreflect.StringKind:
		return text
	default:
		return numbers[fd.Kind()]
	}
}

var text = &kind{
	parse:  func(s string) (protoreflect.Value, error) { return protoreflect.ValueOfString(s), nil },
	format: protoreflect.Value.String,
}

// converted returns a kind for text. The function `convert` changes the text when it is parsed.
func converted(convert func(string) (string, error)) *kind {
	return &kind{
		parse: func(s string) (protoreflect.Value, error) {
			s, err := convert(s)
			return protoreflect.ValueOfString(s), err
		},
		format: protoreflect.Value.String,
	}
}

var upper = converted(func(s string) (string, error) { return strings.ToUpper(s), nil })

// optional returns a kind for a list that ignores empty elements. So a user can empty the list with
// an empty value.
func optional(k *kind) *kind {
	with := *k
	with.parse = func(s string) (protoreflect.Value, error) {
		if s == "" {
			return protoreflect.Value{}, nil
		}
		return k.parse(s)
	}
	return &with
}

func beforeEquals(v protoreflect.Value) string {
	key, _, _ := strings.Cut(v.String(), "=")
	return key
}

// pairs are KEY=VALUE. Without "=", the value is empty.
var pairs = &kind{
	parse: func(s string) (protoreflect.Value, error) {
		key, value, _ := strings.Cut(s, "=")
		if key == "" {
			return protoreflect.Value{}, errors.New("not KEY=VALUE")
		}
		return protoreflect.ValueOfString(key + "=" + value), nil
	},
	format: protoreflect.Value.String,
	key:    beforeEquals,
}

// numbers contains the kinds for fields that the command-line parser reads as numbers and switches.
var numbers = map[protoreflect.Kind]*kind{
	protoreflect.BoolKind:   number(strconv.ParseBool, protoreflect.ValueOfBool),
	protoreflect.DoubleKind: number(func(s string) (float64, error) { return strconv.ParseFloat(s, 64) }, protoreflect.ValueOfFloat64),
	protoreflect.Int64Kind:  number(func(s string) (int64, error) { return strconv.ParseInt(s, 10, 64) }, protoreflect.ValueOfInt64),
	protoreflect.Uint32Kind: number(func(s string) (uint32, error) {
		n, err := strconv.ParseUint(s, 10, 32)
		return uint32(n), err
	}, protoreflect.ValueOfUint32),
}

func number[T any](parse func(string) (T, error), value func(T) protoreflect.Value) *kind {
	return &kind{
		flag: reflect.TypeFor[*T](),
		parse: func(s string) (protoreflect.Value, error) {
			n, err := parse(s)
			if err != nil {
				return protoreflect.Value{}, errors.New("this value is not valid")
			}
			return value(n), nil
		},
		format: protoreflect.Value.String,
	}
}

// ratio is a number from 0 to 1.
var ratio = &kind{
	flag: reflect.TypeFor[*float64](),
	parse: func(s string) (protoreflect.Value, error) {
		n, err := strconv.ParseFloat(s, 64)
		if err != nil || !(n >= 0 && n <= 1) {
			return protoreflect.Value{}, errors.New("must be from 0 (no task may fail) to 1 (all may fail)")
		}
		return protoreflect.ValueOfFloat64(n), nil
	},
	format: protoreflect.Value.String,
}

var cpus = &kind{
	flag: reflect.TypeFor[*CPUs](),
	parse: func(s string) (protoreflect.Value, error) {
		var c CPUs
		err := c.UnmarshalText([]byte(s))
		return protoreflect.ValueOfInt64(int64(c)), err
	},
	format: func(v protoreflect.Value) string { return CPUs(v.Int()).String() },
}

var memory = &kind{
	flag: reflect.TypeFor[*Memory](),
	parse: func(s string) (protoreflect.Value, error) {
		var m Memory
		err := m.UnmarshalText([]byte(s))
		return protoreflect.ValueOfInt64(int64(m)), err
	},
	format: func(v protoreflect.Value) string { return Memory(v.Int()).String() },
}

// memorySwap is an amount of memory, or -1 (also written as unlimited).
var memorySwap = &kind{
	flag: reflect.TypeFor[*maybeUnlimited](),
	parse: func(s string) (protoreflect.Value, error) {
		if s == "-1" || s == "unlimited" {
			return protoreflect.ValueOfInt64(-1), nil
		}
		return memory.parse(s)
	},
	format: func(v protoreflect.Value) string {
		if v.Int() < 0 {
			return "unlimited"
		}
		return memory.format(v)
	},
}

// attempts is a number or "unlimited", which leaves the field unset.
var attempts = &kind{
	parse: func(s string) (protoreflect.Value, error) {
		if s == "unlimited" {
			return protoreflect.Value{}, nil
		}
		n, err := strconv.ParseUint(s, 10, 32)
		if err != nil {
			return protoreflect.Value{}, errors.New("must be a number or unlimited")
		}
		return protoreflect.ValueOfUint32(uint32(n)), nil
	},
	format: protoreflect.Value.String,
}

// allAtOnce is the parallelism that replaces all tasks at the same time. 0 cannot mean this,
// because it stands for the default in the API. So allAtOnce is the largest value that the API
// accepts, and no service has more replicas.
const allAtOnce = 100_000

// parallelism is a number of tasks. As in Docker, 0 means all of them.
var parallelism = &kind{
	parse: func(s string) (protoreflect.Value, error) {
		switch s {
		case "0", "all":
			return protoreflect.ValueOfUint32(allAtOnce), nil
		case "default":
			return protoreflect.Value{}, nil
		}
		n, err := strconv.ParseUint(s, 10, 32)
		if err != nil || n > allAtOnce {
			return protoreflect.Value{}, errors.New("must be a number of tasks, 0 for all at once, or default")
		}
		return protoreflect.ValueOfUint32(uint32(n)), nil
	},
	format: func(v protoreflect.Value) string {
		if v.Uint() == allAtOnce {
			return "all"
		}
		return v.String()
	},
}

var duration = &kind{
	flag: reflect.TypeFor[*time.Duration](),
	parse: func(s string) (protoreflect.Value, error) {
		d, err := times.ParseDuration(s)
		return protoreflect.ValueOfMessage(durationpb.New(d).ProtoReflect()), err
	},
	format: func(v protoreflect.Value) string {
		return times.FormatDuration(v.Message().Interface().(*durationpb.Duration).AsDuration())
	},
}

// usualDuration is a duration. The value 0 leaves the field unset, so that the default applies.
var usualDuration = &kind{
	flag: duration.flag,
	parse: func(s string) (protoreflect.Value, error) {
		if d, err := times.ParseDuration(s); d == 0 {
			return protoreflect.Value{}, err
		}
		return duration.parse(s)
	},
	format: duration.format,
}

// synonyms maps the terms of other tools to Warren's.
var synonyms = map[string]string{
	"revert": "rollback", "roll-back": "rollback", "stop": "pause", "proceed": "continue",
	"rolling-update": "rolling", "bluegreen": "blue-green", "blue/green": "blue-green",
}

// choice returns a kind for the values of an enum, written as words: ROLLOUT_STRATEGY_BLUE_GREEN is
// blue-green. The value 0 is called default. The last parameter contains words that are refused.
func choice(enum protoreflect.EnumDescriptor, except ...string) *kind {
	values := enum.Values()
	prefix := strings.TrimSuffix(string(values.Get(0).Name()), "UNSPECIFIED")
	word := func(v protoreflect.EnumValueDescriptor) string {
		if v.Number() == 0 {
			return "default"
		}
		return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(string(v.Name()), prefix)), "_", "-")
	}
	numbers := map[string]protoreflect.EnumNumber{}
	var known []string
	for i := range values.Len() {
		v := values.Get((i + 1) % values.Len()) // default comes last
		if w := word(v); !slices.Contains(except, w) {
			known, numbers[w] = append(known, w), v.Number()
		}
	}
	return &kind{
		words: known,
		parse: func(s string) (protoreflect.Value, error) {
			if meant := synonyms[s]; meant != "" {
				s = meant
			}
			if n, ok := numbers[s]; ok {
				return protoreflect.ValueOfEnum(n), nil
			}
			return protoreflect.Value{}, fmt.Errorf("must be %s or %s", strings.Join(known[:len(known)-1], ", "), known[len(known)-1])
		},
		format: func(v protoreflect.Value) string {
			if known := values.ByNumber(v.Enum()); known != nil {
				return word(known)
			}
			return strconv.Itoa(int(v.Enum())) // a value that only newer managers know
		},
	}
}

// message returns a kind for a field that is a message. The function `parse` may return nil to
// leave the field unset. The function `key` may be nil.
func message[M interface {
	comparable
	proto.Message
}](parse func(string) (M, error), format, key func(M) string) *kind {
	k := &kind{
		parse: func(s string) (protoreflect.Value, error) {
			m, err := parse(s)
			if none := *new(M); err != nil || m == none {
				return protoreflect.Value{}, err
			}
			return protoreflect.ValueOfMessage(m.ProtoReflect()), nil
		},
		format: func(v protoreflect.Value) string { return format(v.Message().Interface().(M)) },
	}
	if key != nil {
		k.key = func(v protoreflect.Value) string { return key(v.Message().Interface().(M)) }
	}
	return k
}

// commandLine is a list of words in one text. It is split as a shell does, without expanding
// anything.
var commandLine = &kind{parse: text.parse, format: quoted, split: words, join: func(all []string) string { return strings.Join(all, " ") }}

// quoted returns a word of a command line, in quotes if it needs them.
func quoted(v protoreflect.Value) string {
	if w := v.String(); w == "" || strings.ContainsAny(w, " \t\n\"'\\#") {
		return strconv.Quote(w)
	}
	return v.String()
}
