#!/bin/bash
# Installs what the tests and the demo need on a Debian machine that has Go, git and make, and builds
# the root file systems of the test machines. It keeps everything that already exists, so a second run
# takes no time.
#
#   setup.sh              install what all tests need, except those of test/kernel
#   setup.sh --machines   install only what test machines need, which is enough for the demo
#   setup.sh --kernel     also install a TPM emulator, and build the disk for test/kernel
#   setup.sh --arm64      also install QEMU for arm64, and build the arm64 machine of test/kernel
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

packages=() promtool= builders=("$here/machine/rootimage.sh")
want() { # command, packages that bring it
	command -v "$1" >/dev/null || packages+=("${@:2}")
}
want_file() {
	[ -e "$1" ] || packages+=("$2")
}
# Look for commands, not for packages, because a command can also come from another package, such as
# Docker's package of containerd.
want systemd-nspawn systemd-container
want mmdebstrap mmdebstrap
want_file /usr/share/keyrings/debian-archive-keyring.gpg debian-archive-keyring
want nft nftables
want nsenter util-linux
if [ "${1:-}" != --machines ]; then
	want containerd containerd
	want runc runc
	want ip iproute2
	want iptables iptables
	want lintian lintian
	want rpm rpm
	want rpmlint rpmlint
	want ansible-playbook ansible-core
	want apt-ftparchive apt-utils
	want gpg gnupg
	want dnf dnf
	want createrepo_c createrepo-c
	want zip zip
	want jq jq
	want curl curl
	want ar binutils
	want mkfs.btrfs btrfs-progs
	want zstd zstd
	want podman podman
	want buildah buildah
	command -v promtool >/dev/null || promtool=missing
	if [ "$(uname -m)" = x86_64 ]; then
		want qemu-system-x86_64 qemu-system-x86
		want nbdkit nbdkit
		want mkfs.ext4 e2fsprogs
		builders+=("$here/machine/vmimage.sh")
	fi
	want gcc gcc # the race detector's
	want npm nodejs npm
	want chromium chromium
	want_file /usr/include/stdlib.h libc6-dev
	want_file /etc/ssl/certs/ca-certificates.crt ca-certificates
fi

if [ "${1:-}" = --kernel ]; then
	want swtpm swtpm
	builders+=("$here/kernel/diskimage.sh")
elif [ "${1:-}" = --arm64 ]; then
	want qemu-system-aarch64 qemu-system-arm
	want mkfs.ext4 e2fsprogs
	want depmod kmod
	want cpio cpio
	builders+=("$here/kernel/arm64image.sh")
fi
built=true
for builder in "${builders[@]}"; do
	[ -e "$("$builder" --path)" ] || built=false
done
if [ ${#packages[@]} = 0 ] && [ -z "$promtool" ] && $built; then
	exit 0
fi
if [ "$(id -u)" != 0 ]; then
	if ! command -v sudo >/dev/null; then
		echo "setup: installing packages needs root, and there is no sudo: run \"make setup\" as root" >&2
		exit 1
	fi
	echo "setup: not root, so asking sudo to install what is missing"
	exec sudo -E "$0" "$@"
fi

if [ ${#packages[@]} -gt 0 ]; then
	if ! command -v apt-get >/dev/null; then
		echo "setup: this is not Debian; install what brings these Debian packages here: ${packages[*]}" >&2
		exit 1
	fi
	echo "setup: installing ${packages[*]}"
	log=$(mktemp)
	export DEBIAN_FRONTEND=noninteractive
	if ! { apt-get -o DPkg::Lock::Timeout=300 update &&
		apt-get -o DPkg::Lock::Timeout=300 install -y --no-install-recommends "${packages[@]}"; } >"$log" 2>&1; then
		tail -n 30 "$log" >&2
		echo "setup: apt-get failed; all it said is in $log" >&2
		exit 1
	fi
	rm -f "$log"
	echo "setup: installed after $SECONDS s"
fi

# In Debian 12, promtool is part of the package prometheus, whose installation would start a server.
if [ -n "$promtool" ] && command -v apt-get >/dev/null; then
	apt-get -qq -o DPkg::Lock::Timeout=300 update
	package=prometheus download=$(mktemp -d)
	! apt-cache show promtool 2>/dev/null | grep -q '^Package:' || package=promtool
	(cd "$download" && apt-get -qq -o APT::Sandbox::User=root download $package && dpkg-deb --extract ./*.deb .)
	install "$download/usr/bin/promtool" /usr/local/bin/
	rm -rf "$download"
fi

# In a container, modprobe cannot load modules into the host's kernel. This is not an error here: a
# missing module may be a fixed part of the kernel. If it is really missing, a later error names it.
modprobe --all --quiet overlay bridge br_netfilter veth tun nf_tables wireguard 2>/dev/null || true

for builder in "${builders[@]}"; do
	"$builder"
done
