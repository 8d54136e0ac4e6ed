package specs_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func parse(t *testing.T, text string) *warrenv1.ServiceSpec {
	t.Helper()
	spec := &warrenv1.ServiceSpec{}
	if err := prototext.Unmarshal([]byte(text), spec); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return spec
}

func inContainer(text string) string { return "task { container { " + text + " } }" }

func tmpfs(target string) string {
	return inContainer(`mounts { type: MOUNT_TYPE_TMPFS target: "` + target + `" }`)
}

func volume(name, settings string) string {
	return inContainer(`mounts { type: MOUNT_TYPE_VOLUME source: "` + name + `" target: "/data" volume { ` + settings + ` } }`)
}

func option(key, value string) string {
	return `options { key: "` + key + `" value: "` + value + `" } `
}

var nfs = option("type", "nfs") + option("device", ":/x") + option("o", "addr=10.0.0.5,rw")

// In a trial, runc and Linux 6 refused real containers with values beyond these limits.
func TestSpecWithImpossibleValuesRefused(t *testing.T) {
	x := func(n int) string { return strings.Repeat("x", n) }
	for _, c := range []struct{ name, spec, field, message string }{
		{"name as in Docker", `name: "Shop_Web.1"`, "name", "must be 1 to 63 characters of a-z, 0-9, - and _, starting and ending with a letter or digit; did you mean shop_web-1?"},
		{"alias in capitals", `networks { network: "a" aliases: "shop_db" aliases: "DB.Example.com" }`, "networks[0].aliases[1]", "did you mean db.example.com?"},
		{"alias with an empty part", `networks { network: "a" aliases: "db..example.com" }`, "networks[0].aliases[0]", "must be a name in lower case such as"},
		{"alias with a long part", `networks { network: "a" aliases: "` + x(64) + `.example.com" }`, "networks[0].aliases[0]", "must be a name in lower case such as"},
		{"long alias", `networks { network: "a" aliases: "` + strings.Repeat("a.", 127) + `a" }`, "networks[0].aliases[0]", "must be a name in lower case such as"},
		{"alias in the domain of the cluster", `networks { network: "a" aliases: "db.warren.internal" }`, "networks[0].aliases[0]", "the alias db also resolves as db.warren.internal"},
		{"dependency on itself", `name: "web" depends_on { service: "web" }`, "depends_on[0].service", "service web cannot depend on itself"},
		{"dependency twice", `depends_on { service: "db" } depends_on { service: "db" condition: DEPENDENCY_CONDITION_HEALTHY }`, "depends_on[1].service", "the dependency on service db appears twice"},
		{"dependency on an invalid name", `depends_on { service: "Db" }`, "depends_on[0].service", "\"Db\" is not the name of a service"},
		{"memory limit without unit", `task { limits { memory_bytes: 512 } }`, "task.limits.memory_bytes", "did you mean 512m?"},
		{"memory limit below that of runc", `task { limits { memory_bytes: 2097152 } }`, "task.limits.memory_bytes", "use at least 4m"},
		{"reservation above the limit", `task { limits { nano_cpus: 500000000 } reservations { nano_cpus: 1000000000 } }`, "task.reservations.nano_cpus", "1 processors, is above the limit, 0.5"},
		{"swap limit without a memory limit", `task { limits { memory_swap_bytes: 1073741824 } }`, "task.limits.memory_swap_bytes", "give --limit-memory"},
		{"swap limit below the memory limit", `task { limits { memory_bytes: 1073741824 memory_swap_bytes: 1073741823 } }`, "task.limits.memory_swap_bytes", "at least the memory limit"},
		{"reserved swap", `task { reservations { memory_swap_bytes: -1 } }`, "task.reservations.memory_swap_bytes", "not reserved"},
		{"long hostname", inContainer(`hostname: "` + x(65) + `"`), "task.container.hostname", "65 characters, but Linux allows at most 64"},
		{"long hostname with a template", `name: "web" ` + inContainer(`hostname: "`+x(50)+`-{{.Task.ID}}"`), "task.container.hostname", "67 characters"},
		{"host without an address", inContainer(`hosts { name: "db" address: "10.0.0.5" } hosts { name: "web" }`), "task.container.hosts[1].address", "web has no address: write web:10.0.0.5, or web:host-gateway"},
		{"host with a name as address", inContainer(`hosts { name: "web" address: "db" }`), "task.container.hosts[0].address", `"db" is not the IP address of web`},
		{"host of two lines", inContainer(`hosts { name: "web\n10.0.0.1 bank" address: "10.0.0.5" }`), "task.container.hosts[0].name", "is not a host name"},
		{"address of the node without a network", `task { network: NETWORK_MODE_NONE container { hosts { name: "node" address: "host-gateway" } } }`, "task.container.hosts[0].address", "cannot reach the node"},
		{"name of a DNS server", inContainer(`dns { servers: "dns.example" }`), "task.container.dns.servers[0]", `"dns.example" is not the IP address of a DNS server`},
		{"search domain of two lines", inContainer(`dns { search: "a\nnameserver 10.0.0.1" }`), "task.container.dns.search[0]", "is not a domain"},
		{"no search domain and another one", inContainer(`dns { search: "a" search: "." }`), "task.container.dns.search[1]", "no domain is searched"},
		{"option of the resolver", inContainer(`dns { options: "ndots=2" }`), "task.container.dns.options[0]", "write for example ndots:2"},
		{"device without a path", inContainer(`devices { source: "ttyUSB0" }`), "task.container.devices[0].source", `"ttyUSB0" is not the path of a device: write SOURCE[:TARGET[:rwm]]`},
		{"device with wrong permissions", inContainer(`devices { source: "/dev/a" permissions: "rx" }`), "task.container.devices[0].permissions", "must consist of r (read)"},
		{"two devices with one path", inContainer(`devices { source: "/dev/a" } devices { source: "/dev/b" target: "/dev/./a" }`), "task.container.devices[1].target", "two devices have the path /dev/a"},
		{"stop signal", inContainer(`stop_signal: "SIGFOO"`), "task.container.stop_signal", "SIGFOO is not a signal: use a name such as SIGTERM"},
		{"misspelled stop signal", inContainer(`stop_signal: "SIGTREM"`), "task.container.stop_signal", "did you mean SIGTERM?"},
		{"stop signal 0", inContainer(`stop_signal: "0"`), "task.container.stop_signal", "from 1 to 64"},
		{"capability", inContainer(`cap_add: "NET_ADMIN" cap_add: "nonsense"`), "task.container.cap_add[1]", "nonsense is not a Linux capability: use a name such as NET_ADMIN"},
		{"misspelled capability", inContainer(`cap_drop: "CAP_SYSADMIN"`), "task.container.cap_drop[0]", "did you mean SYS_ADMIN?"},
		{"long variable", inContainer(`env: "DATA=` + x(1<<17-5) + `"`), "task.container.env[0]", "the variable DATA has 131072 bytes, but Linux allows at most 131071: put the data into a file"},
		{"long argument", inContainer(`args: "a" args: "` + x(1<<17) + `"`), "task.container.args[1]", "put the data into a file"},
		{"long health command", `task { health { exec { command: "` + x(1<<17) + `" } } }`, "task.health.exec.command[0]", "put the data into a file"},
		{"large environment", inContainer(strings.Repeat(`env: "A=`+x(130_000)+`" `, 17)), "task.container.env", "Linux allows 2097152, a quarter of the stack"},
		{"unlimited files", inContainer(`ulimits { name: "nofile" soft: -1 hard: -1 }`), "task.container.ulimits[0].hard", "nofile=-1: Linux limits the open files of every process: use nofile=1048576"},
		{"no files", inContainer(`ulimits { name: "nofile" soft: 0 hard: 10 }`), "task.container.ulimits[0].soft", "no program can start"},
		{"no address space", inContainer(`ulimits { name: "as" }`), "task.container.ulimits[0].hard", "use -1 for unlimited"},
		{"soft limit above the hard one", inContainer(`ulimits { name: "core" soft: -1 hard: 1 }`), "task.container.ulimits[0].soft", "above the hard limit"},
		{"sysctl of the node", inContainer(`sysctls { key: "vm.max_map_count" value: "1" }`), "task.container.sysctls", "vm.max_map_count: not a parameter of the container's own namespaces"},
		{"sysctl on the node's network", `task { network: NETWORK_MODE_HOST container { sysctls { key: "net.core.somaxconn" value: "1" } } }`, "task.container.sysctls", "it would change the node itself"},
		{"command without a program", inContainer(`command: "" command: "-v"`), "task.container.command[0]", "name the program to run"},
		{"user with a space", inContainer(`user: "www data"`), "task.container.user", "contains a space"},
		{"group id", inContainer(`user: "1:4294967295"`), "task.container.user", "4294967295 is not the id of a group"},
		{"two groups", inContainer(`user: "a:b:c"`), "task.container.user", "without a colon"},
		{"additional group", inContainer(`groups: "audio" groups: "video "`), "task.container.groups[1]", "contains a space"},
		{"tmpfs on /proc", tmpfs("/proc/"), "task.container.mounts[0].target", "nothing can be mounted in /proc"},
		{"mount in /proc", tmpfs("/proc/sys"), "task.container.mounts[0].target", "such as /host/proc/sys"},
		{"mount on the init", tmpfs("/.warren-init"), "task.container.mounts[0].target", "Warren's own path"},
		{"long name in a path", tmpfs("/" + x(256)), "task.container.mounts[0].target", "256 bytes, but Linux allows at most 255"},
		{"long path", inContainer(`workdir: "` + strings.Repeat("/"+x(200), 21) + `"`), "task.container.workdir", "4221 bytes, but Linux allows at most 4095"},
		{"name of a volume", volume("pg data", ""), "task.container.mounts[0].source", `"pg data" is not the name of a volume`},
		{"path as a volume", volume("/srv", ""), "task.container.mounts[0].source", "use type=bind"},
		{"relative path as a volume", volume("./data", ""), "task.container.mounts[0].source", "such as $PWD/data, with type=bind"},
		{"volume named after the node", volume("a-{{.Node.Hostname}}", ""), "task.container.mounts[0].source", "{{.Node.Hostname}} cannot be in the name of a volume"},
		{"volume with an unknown template", volume("a-{{.Task.Name}}", ""), "task.container.mounts[0].source", "use {{.Service.Name}} or {{.Task.Slot}}"},
		{"driver of volumes", volume("a", `driver: "rexray"`), "task.container.mounts[0].volume.driver", "the only driver is local"},
		{"option of volumes", volume("a", option("size", "1g")), "task.container.mounts[0].volume.options", "the options are type, device and o"},
		{"file system of volumes", volume("a", option("type", "nsf")+option("device", "x")), "task.container.mounts[0].volume.options", "type=nsf is not possible: use nfs, nfs4"},
		{"options without a type", volume("a", option("device", "/srv")), "task.container.mounts[0].volume.options", "the option type is missing"},
		{"NFS without a folder", volume("a", option("type", "nfs")+option("o", "addr=10.0.0.5")), "task.container.mounts[0].volume.options", "such as device=:/export/data"},
		{"NFS without a server", volume("a", option("type", "nfs")+option("device", ":/x")+option("o", "rw")), "task.container.mounts[0].volume.options", "o=addr=10.0.0.5"},
		{"folder without bind", volume("a", option("type", "none")+option("device", "/x")), "task.container.mounts[0].volume.options", "needs o=bind"},
		{"template in an option", volume("a", option("type", "nfs")+option("device", ":/{{.Task.Slot}}")+option("o", "addr=10.0.0.5")), "task.container.mounts[0].volume.options", "{{.Task.Slot}}: only the name of a volume"},
		{"template in a subpath", volume("a", `subpath: "{{.Task.Slot}}"`), "task.container.mounts[0].volume.subpath", "only the name of a volume"},
		{"subpath outside the volume", volume("a", `subpath: "../b"`), "task.container.mounts[0].volume.subpath", "a folder in the volume"},
		{"subpath of a new volume", volume("", `subpath: "b"`), "task.container.mounts[0].volume.subpath", "name a volume"},
		{"settings of volumes for a folder", inContainer(`mounts { type: MOUNT_TYPE_BIND source: "/a" target: "/b" volume { no_copy: true } }`), "task.container.mounts[0].volume", "use the type volume"},
		{"option of a tmpfs", inContainer(`mounts { type: MOUNT_TYPE_TMPFS target: "/a" tmpfs_options: "exec" tmpfs_options: "size=1" }`), "task.container.mounts[0].tmpfs_options[1]", "the options are exec, suid"},
		{"owner of a tmpfs", inContainer(`mounts { type: MOUNT_TYPE_TMPFS target: "/a" tmpfs_options: "uid=4294967295" }`), "task.container.mounts[0].tmpfs_options[0]", "uid must be a number"},
		{"option of a tmpfs for a folder", inContainer(`mounts { type: MOUNT_TYPE_BIND source: "/a" target: "/b" tmpfs_options: "exec" }`), "task.container.mounts[0].tmpfs_options[0]", "use the type tmpfs"},
		{"two options for one volume", inContainer(`mounts { type: MOUNT_TYPE_VOLUME source: "a" target: "/a" } mounts { type: MOUNT_TYPE_VOLUME source: "a" target: "/b" volume {` + nfs + `} }`),
			"task.container.mounts[1].volume.options", "once with no options and once with type=nfs,device=:/x,o=addr=10.0.0.5,rw"},
		{"label of Warren", inContainer(`labels { key: "warren.task" value: "1" }`), "task.container.labels", "warren.task: labels that begin with warren. are Warren's own"},
		{"long label", inContainer(`labels { key: "a" value: "` + x(4096) + `" }`), "task.container.labels", "4097 bytes"},
		{"platform of Windows", `placement { platforms: "windows/amd64" }`, "placement.platforms[0]", "windows/amd64 is not a platform of nodes: did you mean linux/amd64?"},
		{"platform with a variant", `placement { platforms: "linux/arm64/v8" }`, "placement.platforms[0]", "did you mean linux/arm64?"},
		{"platform as the kernel writes it", `placement { platforms: "linux/x86_64" }`, "placement.platforms[0]", "did you mean linux/amd64?"},
		{"platform without architecture", `placement { platforms: "linux" }`, "placement.platforms[0]", "write for example linux/amd64"},
		{"misspelled platform", `placement { platforms: "linux/amd46" }`, "placement.platforms[0]", "did you mean linux/amd64?"},
	} {
		got := specs.Check(parse(t, c.spec))
		if len(got) != 1 || got[0].Field != c.field || !strings.Contains(got[0].Message, c.message) {
			t.Errorf("%s: got %+v, want %s: %s", c.name, got, c.field, c.message)
		}
	}
}

func TestSpecWithPossibleValuesAccepted(t *testing.T) {
	x := func(n int) string { return strings.Repeat("x", n) }
	for _, spec := range []string{
		``,
		`task { limits { memory_bytes: 4194304 } reservations { memory_bytes: 512 } }`,
		inContainer(`hostname: "` + x(64) + `" user: ":1000" workdir: "/a b"`),
		inContainer(`hostname: "{{.Service.Name}}-{{.Task.Slot}}.{{.Node.Hostname}}" user: "1000:www-data" groups: "2147483647"`),
		inContainer(`stop_signal: "SIGRTMIN+3"`), inContainer(`stop_signal: "64"`), inContainer(`stop_signal: "QUIT"`),
		inContainer(`cap_add: "ALL" cap_drop: "cap_net_raw" cap_drop: "BPF"`),
		inContainer(`env: "DATA=` + x(1<<17-6) + `"`),
		inContainer(strings.Repeat(`env: "A=`+x(130_000)+`" `, 17) + `ulimits { name: "stack" soft: -1 hard: -1 }`),
		inContainer(`ulimits { name: "nofile" soft: 1024 hard: 1073741816 } ulimits { name: "memlock" soft: -1 hard: -1 } ulimits { name: "core" }`),
		inContainer(`sysctls { key: "net/core/somaxconn" value: "1" } sysctls { key: "kernel.shmmax" value: "1" }`),
		inContainer(`mounts { type: MOUNT_TYPE_BIND source: "/proc" target: "/proc" } mounts { type: MOUNT_TYPE_BIND source: "/var/lib/lxcfs/proc/meminfo" target: "/proc/meminfo" }`),
		volume("", ""), volume("a.B_1-c", `no_copy: true subpath: "a/b" driver: "local"`), volume("{{.Service.Name}}-{{ .Task.Slot }}", ""),
		volume("a", nfs), volume("a", option("type", "tmpfs")+option("device", "tmpfs")), volume("a", option("type", "none")+option("device", "/x")+option("o", "bind")),
		volume("a", option("type", "cifs")+option("device", "//server/share")+option("o", "username=u")),
		tmpfs("/process"), tmpfs("/sys"), tmpfs("/dev"),
		`placement { platforms: "linux/arm64" platforms: "linux/aarch64" }`,
	} {
		if got := specs.Check(parse(t, spec)); len(got) > 0 {
			t.Errorf("%.100s: got %+v", spec, got)
		}
	}
}

func TestSpecChangeMayKeepOldProblems(t *testing.T) {
	before := parse(t, inContainer(`cap_add: "A" cap_add: "nonsense" stop_signal: "SIGFOO"`))
	after := proto.CloneOf(before)
	after.Task.Container.CapAdd = []string{"nonsense"}
	if got := specs.CheckChange(before, after); len(got) > 0 {
		t.Errorf("unchanged values: got %+v", got)
	}
	after.Task.Container.StopSignal = "SIGBAR"
	if got := specs.CheckChange(before, after); len(got) != 1 || got[0].Field != "task.container.stop_signal" {
		t.Errorf("another wrong value: got %+v", got)
	}
	if got := specs.CheckChange(nil, after); len(got) != 2 {
		t.Errorf("a new service: got %+v", got)
	}
}

func TestWarningAboutSizesWithoutUnit(t *testing.T) {
	got := specs.Doubts(parse(t, `task { reservations { memory_bytes: 512 } log { max_size_bytes: 10 } container { mounts { target: "/t" tmpfs_size_bytes: 64 } mounts { target: "/u" tmpfs_size_bytes: 4096 } } }`))
	if len(got) != 3 || !strings.HasSuffix(got[0], "did you mean 512m?") || !strings.HasSuffix(got[1], "did you mean 10m?") || !strings.Contains(got[2], "tmpfs /t is only 64 bytes") {
		t.Errorf("got %q", got)
	}
}
