# Prints what Warren needs to know about a machine: a line for each fact, which begins with its name.
# The script software.FindInstaller runs first.
. /etc/os-release
echo "system $ID ${VERSION_ID:-}"
echo "name $PRETTY_NAME"
echo "arch $(uname -m)"
echo "kernel $(uname -r)"
echo "clock $(date +%s)"
echo "hostname $(cat /proc/sys/kernel/hostname)"
[ -z "${SUDO_USER:-}" ] || echo sudo
[ ! -d /run/systemd/system ] || echo "systemd $(systemctl --version | sed -n '1s/^systemd \([0-9]*\).*/\1/p')"
echo "installer $installer"
# The agent needs these parts of the kernel. Only a machine with modules can say which are missing.
for module in overlay nf_tables veth bridge xt_comment; do
	[ ! -d "/lib/modules/$(uname -r)/kernel" ] || ! command -v modprobe >/dev/null || [ -d /sys/module/$module ] || modprobe -nq $module || echo "lacks $module"
done
[ ! -d "/lib/modules/$(uname -r)/kernel" ] || ! command -v modprobe >/dev/null || [ -d /sys/module/drbd ] || modprobe -nq drbd || echo no-drbd
# Ports are in hexadecimal. 0A means that a program listens, and 07 is an open UDP socket.
for kind in tcp:0A udp:07; do
	for port in $(cat /proc/net/${kind%:*} /proc/net/${kind%:*}6 2>/dev/null | sed -n "s/.*:\([0-9A-F]*\) [0-9A-F]*:0000 ${kind#*:} .*/\1/p" | sort -u); do
		echo "used $((0x$port))/${kind%:*}"
	done
done
# The manager does not run as root, so it needs a capability for the lowest ports.
systemctl show --property AmbientCapabilities warren-manager 2>/dev/null | grep -qi cap_net_bind_service ||
	echo "lowest-port $(cat /proc/sys/net/ipv4/ip_unprivileged_port_start 2>/dev/null)"
sed -n '2,$s/^\([^\t]*\)\t\([0-9A-F]*\)\t[0-9A-F]*\t[^\t]*\t[^\t]*\t[^\t]*\t[^\t]*\t\([0-9A-F]*\).*/route \1 \2 \3/p' /proc/net/route
ip -oneline address show scope global 2>/dev/null | sed -n 's/^[0-9]*: \([^ ]*\) *inet6* \([^/ ]*\)\(\/[0-9]*\)*.*/address \1 \2 \3/p'
grep -qs '^address-hook:' /etc/warren/agent.yaml && echo address-hook
for service in kubelet k3s k3s-agent rke2-server rke2-agent; do
	! systemctl --quiet is-active $service 2>/dev/null || echo "kubernetes $service"
done
# Docker keeps this file while the machine belongs to a Swarm.
[ ! -s /var/lib/docker/swarm/docker-state.json ] || ! systemctl --quiet is-active docker || echo swarm
for package in warren-manager warren-agent warren-ingress warren-mirror warrenctl; do
	! dpkg-query -W -f '${db:Status-Status}' $package 2>/dev/null | grep -Eq '^(half-|unpacked|triggers-)' || echo "unfinished $package"
	version=$(dpkg-query -W -f '${db:Status-Abbrev}${Version}' $package 2>/dev/null | sed -n 's/^.i //p')
	[ -n "$version" ] || version=$(rpm -q --qf '%{VERSION}' $package 2>/dev/null) || continue
	echo "package $package $version"
	unit=$package
	[ $package != warren-mirror ] || unit=$package.socket # the daemon runs only while it is needed
	[ $package = warrenctl ] || systemctl --quiet is-active $unit || echo "stopped $package"
done
# The first certificate in the file is that of the daemon, which contains its id and its cluster.
for daemon in manager agent; do
	file=/var/lib/warren/$daemon/identity.pem
	[ ! -s $file ] || echo "member $daemon $(sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/{/-END/q;/-BEGIN/d;p}' $file | tr -d '\n')"
done
true
