package specs

import (
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/model/logdriver"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// HostGateway is the word that users write instead of the node's address in an additional line of
// /etc/hosts. Docker uses the same word.
const HostGateway = "host-gateway"

// DefaultShmSize is the size of /dev/shm in bytes if the template sets none. It is Docker's default.
const DefaultShmSize = 64 << 20

// DefaultStopGrace is the time between the stop signal and SIGKILL if the template sets none.
const DefaultStopGrace = 10 * time.Second

// KeepsOutput reports whether nodes store the output of the tasks with this template.
func KeepsOutput(task *warrenv1.TaskSpec) bool {
	return task.GetLog().GetDriver() != warrenv1.LogDriver_LOG_DRIVER_NONE
}

// log checks the options of a driver that sends output to another system.
func (c *checker) log(task *warrenv1.TaskSpec) {
	options := logdriver.Options(task.GetLog().GetOptions())
	for _, err := range logdriver.Check(task.GetLog().GetDriver(), options) {
		c.add("log", "task.log.options", "%v", err)
	}
	for _, p := range options.Placeholders() {
		if LogSecret(task, p) == nil {
			c.add("log", "task.log.options", "the log driver needs the %[1]s %[2]s, which the service does not have: add it, for example with --%[1]s %[2]s", p.Kind, texts.Shorten(p.Name, 80))
		}
	}
}

// LogSecret returns the secret or config of a task that a placeholder in the options of its log driver
// names, or nil.
func LogSecret(task *warrenv1.TaskSpec, p logdriver.Placeholder) *warrenv1.SecretUse {
	for _, u := range task.GetContainer().GetSecrets() {
		if SecretKindName(u.GetKind()) == p.Kind && (u.GetTarget() == p.Name || u.GetName() == p.Name) {
			return u
		}
	}
	return nil
}

// ExpectsUsers reports whether users are meant to attach to the tasks with this template. So they
// can see the output, even if nodes do not store it.
func ExpectsUsers(task *warrenv1.TaskSpec) bool {
	return task.GetContainer().GetStdin() || task.GetAttached()
}

// usesContainerSettings reports whether a task uses one of the settings that belong to the feature
// AGENT_FEATURE_CONTAINER_SETTINGS.
func usesContainerSettings(task *warrenv1.TaskSpec) bool {
	c := task.GetContainer()
	return c.GetDns() != nil || len(c.GetHosts()) > 0 || c.GetShmSizeBytes() != 0 || len(c.GetDevices()) > 0 || c.GetPrivileged() || !KeepsOutput(task) ||
		len(task.GetReservations().GetDevices()) > 0 ||
		slices.ContainsFunc(c.GetMounts(), func(m *warrenv1.Mount) bool { return len(m.GetTmpfsOptions()) > 0 }) ||
		slices.ContainsFunc(task.GetHostPorts(), func(p *warrenv1.PortSpec) bool { return PortAddress(p.GetAddress()).IsValid() })
}

// isAddress reports whether a text is an IP address. It returns false for an address with a zone,
// such as fe80::1%eth0, because a zone is the name of a link of the node.
func isAddress(text string) bool {
	addr, err := netip.ParseAddr(text)
	return err == nil && addr.Zone() == ""
}

// hosts checks the additional lines of /etc/hosts.
func (c *checker) hosts(task *warrenv1.TaskSpec) {
	for i, h := range task.GetContainer().GetHosts() {
		field, name, address := element("task.container.hosts", i), h.GetName(), h.GetAddress()
		switch {
		case !hostname.MatchString(name):
			c.add("host", field+".name", "%q is not a host name: write NAME:ADDRESS, such as db:10.0.0.5", texts.Shorten(name, 80))
		case address == "":
			c.add("host", field+".address", "%s has no address: write %[1]s:10.0.0.5, or %[1]s:%s for the address of the node", name, HostGateway)
		case address == HostGateway && task.GetNetwork() == warrenv1.NetworkMode_NETWORK_MODE_NONE:
			c.add("host", field+".address", "%s: without a network, the container cannot reach the node: remove the line, or use another network", name)
		case address != HostGateway && !isAddress(address):
			c.add("host", field+".address", "%q is not the IP address of %s: write for example %[2]s:10.0.0.5, or %[2]s:%s for the address of the node", texts.Shorten(address, 80), name, HostGateway)
		}
	}
}

// resolverOption matches the options in resolv.conf(5). The validation rule of DnsConfig.options in
// the .proto file uses the same expression.
var resolverOption = regexp.MustCompile(`^[a-z0-9-]+(:[0-9]+)?$`)

// dns checks the changes of /etc/resolv.conf.
func (c *checker) dns(dns *warrenv1.DnsConfig) {
	const at = "task.container.dns."
	for i, server := range dns.GetServers() {
		if !isAddress(server) {
			c.add("dns", element(at+"servers", i), "%q is not the IP address of a DNS server: write for example 10.0.0.53", texts.Shorten(server, 80))
		}
	}
	for i, option := range dns.GetOptions() {
		if !resolverOption.MatchString(option) {
			c.add("dns", element(at+"options", i), "%q is not an option of the resolver: write for example ndots:2; resolv.conf(5) lists them", texts.Shorten(option, 80))
		}
	}
	for i, domain := range dns.GetSearch() {
		switch name := strings.TrimSuffix(domain, "."); {
		case domain == "." && len(dns.GetSearch()) > 1:
			c.add("dns", element(at+"search", i), "a single dot means that no domain is searched: remove it, or the other domains")
		case domain != "." && !hostname.MatchString(name):
			c.add("dns", element(at+"search", i), "%q is not a domain: write for example corp.example", texts.Shorten(domain, 80))
		}
	}
}

// devices checks the devices of the node that a container uses.
func (c *checker) devices(devices []*warrenv1.Device) {
	taken := make(map[string]bool, len(devices))
	for i, d := range devices {
		field, target := element("task.container.devices", i), DeviceTarget(d)
		c.path(field+".source", d.GetSource())
		c.path(field+".target", d.GetTarget())
		switch {
		case !path.IsAbs(d.GetSource()):
			c.add("device", field+".source", "%q is not the path of a device: write SOURCE[:TARGET[:rwm]], such as /dev/ttyUSB0", texts.Shorten(d.GetSource(), 80))
		case !path.IsAbs(target) || target == "/":
			c.add("device", field+".target", "%q is not a path in the container: write SOURCE[:TARGET[:rwm]], such as /dev/ttyUSB0:/dev/modem:rw", texts.Shorten(d.GetTarget(), 80))
		case strings.Trim(d.GetPermissions(), "rwm") != "":
			c.add("device", field+".permissions", "%q must consist of r (read), w (write) and m (create the device file)", texts.Shorten(d.GetPermissions(), 80))
		case taken[target]:
			c.add("device", field+".target", "two devices have the path %s in the container: change or remove one of them", target)
		}
		taken[target] = true
	}
}

// DeviceTarget returns the path of a device in the container.
func DeviceTarget(d *warrenv1.Device) string {
	if d.GetTarget() == "" {
		return path.Clean(d.GetSource())
	}
	return path.Clean(d.GetTarget())
}

// settingDoubts returns warnings about settings that have no effect together.
func settingDoubts(task *warrenv1.TaskSpec) (warnings []string) {
	container, limit := task.GetContainer(), task.GetLimits().GetMemoryBytes()
	if container.GetPrivileged() && len(container.GetCapDrop()) > 0 {
		warnings = append(warnings, "a privileged container has all capabilities: the dropped ones have no effect")
	}
	for name := range task.GetLog().GetOptions() {
		if why := logdriver.Unused(task.GetLog().GetDriver(), name); why != "" {
			warnings = append(warnings, "the option "+name+" of the log driver has no effect: "+why)
		}
	}
	for _, name := range logdriver.Exposed(task.GetLog().GetDriver(), task.GetLog().GetOptions()) {
		warnings = append(warnings, "all users of the cluster can read the option "+name+" of the log driver: store its password or token as a secret, add the secret to the service, and write {{secret \"NAME\"}} in the option")
	}
	if limit > 0 && container.GetShmSizeBytes() > limit {
		warnings = append(warnings, "/dev/shm is larger than the memory limit, which includes its files: a program that fills it is killed")
	}
	return warnings
}
