package specflags

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// allDevices is the number in the API that reserves all devices of a kind. In flags, users write
// the word all instead.
const allDevices = "-1"

// deviceCounts is a list of devices to reserve. Each element is written KIND=N or KIND=all.
var deviceCounts = &kind{
	parse: func(s string) (protoreflect.Value, error) {
		kind, count, ok := strings.Cut(s, "=")
		if !ok || kind == "" {
			return protoreflect.Value{}, errors.New("must be KIND=N, such as nvidia.com/gpu=2")
		}
		count, err := parseDeviceCount(count)
		return protoreflect.ValueOfString(kind + "=" + count), err
	},
	format: func(v protoreflect.Value) string {
		if kind, all := strings.CutSuffix(v.String(), "="+allDevices); all {
			return kind + "=all"
		}
		return v.String()
	},
	key: beforeEquals,
}

// gpuCount is the value of --gpus. It is like deviceCounts, but the flag can be given only once:
// this is the effect of the function `split`.
var gpuCount = &kind{
	parse: deviceCounts.parse, format: deviceCounts.format, key: beforeEquals,
	split: func(text string) ([]string, error) { return []string{text}, nil },
}

func parseDeviceCount(text string) (string, error) {
	if text == "all" || text == allDevices {
		return allDevices, nil
	}
	n, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return "", fmt.Errorf("%q must be a number of devices, or all; Warren chooses the devices", text)
	}
	return strconv.FormatUint(n, 10), nil
}

// applyDevices changes which devices are reserved. If a value names a kind without its vendor, such
// as gpu, and the service reserves one kind of this name, the value means this kind.
func applyDevices(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	complete := func(values []string) (full []string) {
		for _, value := range values {
			name, _, _ := strings.Cut(value, "=")
			var found []string
			for kind := range spec.GetTask().GetReservations().GetDevices() {
				if _, class, _ := strings.Cut(kind, "/"); class != "" && strings.EqualFold(class, name) {
					found = append(found, kind)
				}
			}
			if len(found) == 1 {
				value = found[0] + strings.TrimPrefix(value, name)
			}
			full = append(full, value)
		}
		return full
	}
	return f.write(spec, Change{Set: complete(c.Set), Add: complete(c.Add), Remove: complete(c.Remove)})
}

// applyGPUs reserves a number of GPUs. 0 reserves none.
func applyGPUs(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	count, err := parseDeviceCount(c.text())
	switch {
	case err != nil:
		return f.wrong(c.text(), err)
	case count == "0":
		return applyDevices(f, spec, Change{Remove: []string{"gpu"}})
	}
	return applyDevices(f, spec, Change{Add: []string{"gpu=" + count}})
}
