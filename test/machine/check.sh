#!/bin/bash
# Fails with the cause and a remedy if this computer cannot run test machines. It takes a moment,
# installs nothing and leaves nothing, so it runs before the minutes of downloads and compilation.
set -uo pipefail
PATH=$PATH:/usr/sbin:/sbin

refuse() { # cause, remedy
	printf 'This computer cannot run test machines: %s.\n%s\n' "$1" "$2" >&2
	echo '"go test ./..." runs the unit tests that need neither root nor test machines.' >&2
	exit 1
}
use_vm='Use a virtual machine with Debian 12, or a container with --privileged.'

[ "$(uname -s)" = Linux ] || refuse "it runs $(uname -s), not Linux" "$use_vm"
if [ "$(id -u)" != 0 ]; then
	command -v sudo >/dev/null || refuse "they need root, and sudo is not installed" "Run make as root."
	sudo true || refuse "they need root, and sudo has refused" "Run make as root."
	exec sudo -E "$0"
fi

# try runs a shell command in namespaces that disappear with it. $said becomes the error.
try() { said=$(unshare --mount --net --pid --fork sh -ec "$1" 2>&1) || { said=${said%%$'\n'*}; false; }; }

try true || refuse "root may not create namespaces ($said)" "$use_vm"
try 'mount -t tmpfs check /tmp' || refuse "root may not mount file systems ($said)" "$use_vm"

# A missing module may be a fixed part of the kernel, and a container cannot load modules. The
# following checks find what is really missing.
modprobe --all --quiet overlay bridge br_netfilter veth tun nf_tables wireguard 2>/dev/null
use_kernel='Boot the kernel of Debian 12 or 13. In a container, load the module on the host.'

try 'mount -t tmpfs check /tmp; cd /tmp; mkdir l u w m; mount -t overlay -o lowerdir=l,upperdir=u,workdir=w check m' ||
	refuse "the kernel has no overlay file system ($said)" "$use_kernel"

cgroup=/sys/fs/cgroup
[ -e $cgroup/cgroup.controllers ] || cgroup=$cgroup/cpu
try "mkdir $cgroup/warren-check-$$; rmdir $cgroup/warren-check-$$" ||
	refuse "root may not create cgroups ($said)" "$use_vm"

# On a minimal system, setup.sh installs ip and nft only later.
if command -v ip >/dev/null; then
	for kind in bridge veth; do
		try "ip link add type $kind" || refuse "the kernel has no module $kind ($said)" "$use_kernel"
	done
	try 'ip link add type wireguard || : <>/dev/net/tun' ||
		refuse "the kernel has no module wireguard, and /dev/net/tun cannot be opened" "$use_kernel"
fi
if command -v nft >/dev/null; then
	try 'nft add table ip check' || refuse "the kernel has no module nf_tables ($said)" "$use_kernel"
fi

# The root file system, the images and the disks of the machines that run at the same time.
needed_gb=3
free_gb=$(df --output=avail --block-size=1G /var/lib | tail -n 1)
[ "$free_gb" -ge $needed_gb ] ||
	refuse "/var/lib has $((free_gb)) GB of free space" "Free at least $needed_gb GB."
