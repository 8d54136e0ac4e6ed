package api

import (
	"cmp"
	"regexp"
	"strings"
	"time"

	"buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
	"buf.build/go/protovalidate"

	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
)

const deviceKind = "must be a kind of devices, such as nvidia.com/gpu"

// patterns contains explanations for users who set a field to a value that does not match the
// field's regular expression in the .proto files. The key is the path of the field in requests,
// such as spec.name. If fields of several requests have the same path but different rules, the key
// is the full name of the field, such as warren.v1.ClusterSpec.name.
var patterns = map[string]string{
	"warren.v1.ClusterSpec.name":      clusterspec.LabelRule,
	"spec.name":                       specs.NameRule,
	"warren.v1.AlertReceiver.name":    "must be 1 to 63 characters of a-z, 0-9, _ and -, starting and ending with a letter or digit",
	"spec.networks.aliases":           specs.AliasRule,
	"spec.packages.repository.url":    "must be a URL such as https://packages.example, without a password or a query",
	"spec.endpoint.ports.name":        clusterspec.LabelRule,
	"spec.task.host_ports.name":       clusterspec.LabelRule,
	"spec.labels":                     "the key of a label must be 1 to 128 letters, digits and _ . / -, starting and ending with a letter or digit",
	"spec.placement.spread":           "must be node.labels.KEY or engine.labels.KEY",
	"spec.placement.platforms":        "must be OS/ARCH in lower case, such as linux/arm64",
	"spec.placement.image_platforms":  "must be OS/ARCH or OS/ARCH/VARIANT in lower case, such as linux/arm64/v8",
	"spec.task.container.env":         "must be KEY=VALUE, without a zero byte",
	"spec.task.container.workdir":     "must be an absolute path in the container",
	"spec.task.container.cap_add":     "must be the name of a capability, such as NET_ADMIN",
	"spec.task.container.cap_drop":    "must be the name of a capability, such as NET_ADMIN",
	"spec.task.container.sysctls":     "must be the name of a kernel parameter, such as net.core.somaxconn",
	"spec.task.container.stop_signal": "must be the name or number of a signal, such as SIGTERM",
	"spec.task.container.dns.options": "must be an option of the resolver, such as ndots:2",

	"spec.task.container.devices.source":      "must be the path of a device of the node, such as /dev/ttyUSB0",
	"spec.task.container.devices.target":      "must be an absolute path in the container",
	"spec.task.container.devices.permissions": "must consist of r (read), w (write) and m (create the device file)",

	"spec.task.limits.devices":       deviceKind,
	"spec.task.reservations.devices": deviceKind,

	"spec.task.health.http.path":    "must start with / and contain no spaces, such as /healthz?full=1",
	"spec.task.health.http.method":  "must be an HTTP method in capital letters, such as GET or HEAD",
	"spec.task.health.http.headers": "must be NAME: VALUE on one line",
	"spec.task.health.http.status":  "must be status codes from 100 to 599 or ranges of them, such as 200,204,300-399",

	"spec.task.container.mounts.target": "must be an absolute path in the container, but not / itself",
}

// reword replaces messages of the validation library that are hard to read.
func reword(violations []*protovalidate.Violation) {
	for _, violation := range violations {
		v := violation.Proto
		switch rule := v.GetRuleId(); {
		case strings.HasPrefix(rule, "duration."):
			v.Message = new(seconds.ReplaceAllStringFunc(v.GetMessage(), readableDuration))
		case rule == "string.pattern":
			field := plainPath(v.GetField())
			if d := violation.FieldDescriptor; d != nil { // it is nil for the items of a list
				field = string(d.FullName())
			}
			if words := cmp.Or(patterns[field], patterns[plainPath(v.GetField())]); words != "" {
				v.Message = &words
			}
		case rule == "string.min_len":
			if v.GetMessage() == "must be at least 1 characters" {
				v.Message = new("must not be empty")
			}
		}
	}
}

// seconds matches a duration in the format of the validation library, such as 86400s.
var seconds = regexp.MustCompile(`\b[0-9]+(\.[0-9]+)?s\b`)

// readableDuration returns a duration in the form that people use: 24h, not 86400s.
func readableDuration(text string) string {
	d, err := time.ParseDuration(text)
	if err != nil {
		return text
	}
	return times.FormatDuration(d)
}

// plainPath returns the path of a field without indexes, such as spec.networks.aliases. A field of a
// service has the same path in all requests.
func plainPath(path *validate.FieldPath) string {
	names := make([]string, len(path.GetElements()))
	for i, e := range path.GetElements() {
		names[i] = e.GetFieldName()
	}
	text := strings.Join(names, ".")
	// These messages contain the spec of a service.
	for _, inside := range []string{"spec.services.", "spec.schedules.job.", "spec.job."} {
		if field, ok := strings.CutPrefix(text, inside); ok {
			return asContainer("spec." + field)
		}
	}
	return asContainer(text)
}

// asContainer replaces the path of a field of a step or a hook by that of the same field of the task.
var asContainer = strings.NewReplacer(
	"task.pre_start.", "task.", "task.post_start.", "task.container.", "task.pre_stop.", "task.container.",
).Replace
