package specflags

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/cuemby/warren/internal/model/logdriver"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// parseHost parses NAME:ADDRESS or, like newer versions of Docker, NAME=ADDRESS. An IPv6 address can
// be in brackets. specs.Check explains what is wrong with an incomplete entry.
func parseHost(text string) (*warrenv1.HostEntry, error) {
	name, address := text, ""
	if at := strings.IndexAny(text, ":="); at >= 0 {
		name, address = text[:at], text[at+1:]
	}
	if inner, ok := strings.CutPrefix(address, "["); ok {
		address = strings.TrimSuffix(inner, "]")
	}
	if name == "" {
		return nil, errors.New("must be NAME:ADDRESS, such as db:10.0.0.5")
	}
	return &warrenv1.HostEntry{Name: name, Address: address}, nil
}

func formatHost(h *warrenv1.HostEntry) string { return h.GetName() + ":" + h.GetAddress() }

// applyHosts changes the lines of /etc/hosts. A name can have several addresses, so a line is
// identified by both. If the user removes a name without an address, all lines with this name are
// removed.
func applyHosts(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	var removed []string
	for _, text := range c.Remove {
		h, err := parseHost(text)
		if err != nil {
			return f.wrong(text, err)
		}
		for _, there := range spec.GetTask().GetContainer().GetHosts() {
			if there.GetName() == h.GetName() && (h.GetAddress() == "" || h.GetAddress() == there.GetAddress()) {
				removed = append(removed, formatHost(there))
			}
		}
	}
	c.Remove = removed
	return f.write(spec, c)
}

// dnsServer is the IP address of a DNS server.
var dnsServer = converted(func(text string) (string, error) {
	if _, err := netip.ParseAddr(text); err != nil {
		return "", errors.New("must be the IP address of a DNS server, such as 10.0.0.53")
	}
	return text, nil
})

// dnsOption is an option of the resolver, such as ndots:2. Its name identifies it.
var dnsOption = &kind{parse: text.parse, format: text.format, key: func(v protoreflect.Value) string {
	name, _, _ := strings.Cut(v.String(), ":")
	return name
}}

// parseDevice parses SOURCE[:TARGET][:PERMISSIONS]. As in Docker, the second part is the permissions
// if it consists of the letters r, w and m.
func parseDevice(text string) (*warrenv1.Device, error) {
	parts := strings.Split(text, ":")
	d := &warrenv1.Device{Source: parts[0]}
	switch {
	case len(parts) > 3 || parts[0] == "":
		return nil, errors.New("must be SOURCE[:TARGET[:rwm]], such as /dev/ttyUSB0:/dev/modem:rw")
	case len(parts) == 3:
		d.Target, d.Permissions = parts[1], parts[2]
	case len(parts) == 2 && parts[1] != "" && strings.Trim(parts[1], "rwm") == "":
		d.Permissions = parts[1]
	case len(parts) == 2:
		d.Target = parts[1]
	}
	if d.GetTarget() == d.GetSource() {
		d.Target = "" // the default
	}
	if d.GetPermissions() == "rwm" {
		d.Permissions = "" // the default
	}
	return d, nil
}

func formatDevice(d *warrenv1.Device) string {
	text := d.GetSource()
	if d.GetTarget() != "" {
		text += ":" + d.GetTarget()
	}
	if d.GetPermissions() != "" {
		text += ":" + d.GetPermissions()
	}
	return text
}

// logDriver is the name of a log driver of Docker. Warren's log files correspond to json-file and
// local, the two drivers that store the output on the node.
var logDriver = &kind{
	words: append([]string{"json-file", "local", "none"}, logdriver.Names()...),
	parse: func(s string) (protoreflect.Value, error) {
		switch s {
		case "none":
			return protoreflect.ValueOfEnum(warrenv1.LogDriver_LOG_DRIVER_NONE.Number()), nil
		case "json-file", "local", "default":
			return protoreflect.Value{}, nil
		}
		if driver, ok := logdriver.ByName(s); ok {
			return protoreflect.ValueOfEnum(driver.Number()), nil
		}
		return protoreflect.Value{}, fmt.Errorf("must be json-file or local, which both store the output on the node, none, or one of %s, which also send it to another system; log shippers for other systems can read the stored files", strings.Join(logdriver.Names(), ", "))
	},
	format: func(v protoreflect.Value) string {
		driver := warrenv1.LogDriver(v.Enum())
		if driver == warrenv1.LogDriver_LOG_DRIVER_NONE {
			return "none"
		}
		return cmp.Or(logdriver.Name(driver), "json-file")
	},
}

// applyLogDriver sets the log driver, and removes the options of the previous one. `docker service
// update --log-driver` does the same.
func applyLogDriver(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	if err := Lookup("log-opt").write(spec, Change{Set: []string{}}); err != nil {
		return err
	}
	return f.write(spec, c)
}

// LogOption returns the field that an option of the log driver sets. Most options belong to the field
// task.log.options, which contains all options as KEY=VALUE.
func LogOption(name string) *Field {
	// With drivers that send the output to another system, Docker calls the limits of its own files
	// cache-max-size and cache-max-file.
	if f := Lookup("log-opt " + strings.TrimPrefix(name, "cache-")); f != nil {
		return f
	}
	return Lookup("log-opt")
}
