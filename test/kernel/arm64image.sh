#!/bin/bash
# Builds the arm64 machine that test/kernel boots in QEMU: a disk with Debian 12, systemd and containerd,
# and beside it the kernel and an initial RAM disk.
#
# The host cannot run arm64 programs, so the packages are only unpacked. This script does the few things
# that their installation scripts would do and that the test needs.
#
#   arm64image.sh          build it if it is missing
#   arm64image.sh --path   print its directory
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin

cache=${WARREN_TEST_CACHE:-/var/cache/warren-test}
mirror=${WARREN_TEST_MIRROR:-http://deb.debian.org/debian}
key=$(sha256sum "${BASH_SOURCE[0]}" | cut -c1-12)
image=$cache/arm64-$key

if [ "${1:-}" = --path ]; then
	echo "$image"
	exit 0
fi
[ -e "$image" ] && exit 0
if [ "$(id -u)" != 0 ]; then
	echo "arm64image.sh: building the disk of the arm64 machine needs root: run it with sudo" >&2
	exit 1
fi

mkdir -p "$cache"
exec 9>"$cache/arm64.lock"
flock 9
[ -e "$image" ] && exit 0

rm -rf --one-file-system "$cache"/arm64-building.*
building=$cache/arm64-building.$$
log=$cache/arm64.log
trap 'rm -rf --one-file-system "$building"' EXIT
disk=$building/root initrd=$building/initrd
mkdir -p "$building/image" "$initrd"/{dev,root}

echo "building the disk of the arm64 machine (a minute, once): $image"
base=mawk,systemd,systemd-sysv,dbus,kmod,tzdata,busybox-static,linux-image-cloud-arm64,iproute2,iptables,containerd,runc
if ! mmdebstrap --mode=root --variant=extract --architectures=arm64 --include='?essential' --include=$base \
	--keyring=/usr/share/keyrings/debian-archive-keyring.gpg --format=directory bookworm "$disk" "$mirror" >"$log" 2>&1; then
	tail -n 20 "$log" >&2
	echo "arm64image.sh: mmdebstrap failed, see $log; another mirror can be given in WARREN_TEST_MIRROR" >&2
	exit 1
fi
for folder in bin sbin lib; do # merges /usr
	[ ! -L "$disk/$folder" ] || continue
	cp -al --remove-destination "$disk/$folder/." "$disk/usr/$folder"
	rm -r "${disk:?}/$folder"
	ln -s usr/$folder "$disk/$folder"
done
cp "$disk/usr/share/base-passwd/passwd.master" "$disk/etc/passwd"
cp "$disk/usr/share/base-passwd/group.master" "$disk/etc/group"
ln -s mawk "$disk/usr/bin/awk"
for program in {iptables,ip6tables}{,-save,-restore}; do ln -s xtables-nft-multi "$disk/usr/sbin/$program"; done
mkdir -p "$disk"/var/lib/dpkg/{info,updates}
touch "$disk/var/lib/dpkg/status" "$disk/etc/machine-id" "$disk/etc/resolv.conf"
echo arm64 >"$disk/etc/hostname"
echo '127.0.0.1 localhost arm64' >"$disk/etc/hosts"
kernel=$(ls "$disk/lib/modules")
depmod --basedir "$disk" "$kernel"
mv "$disk"/boot/vmlinuz-* "$building/image/vmlinuz"

# The initial RAM disk loads the drivers of the disks and of the port, and starts systemd.
cp "$disk/usr/bin/busybox" "$initrd"
printf '#!/busybox sh\n/busybox mount -t devtmpfs dev /dev\n' >"$initrd/init"
modprobe --dirname "$disk" --set-version "$kernel" --config /dev/null --show-depends --all virtio_pci virtio_blk virtio_console ext4 |
	awk '$1 == "insmod" && !seen[$2]++ { print $2 }' | while read -r module; do
	cp "$module" "$initrd"
	echo "/busybox insmod /${module##*/}" >>"$initrd/init"
done
printf '/busybox mount -t ext4 /dev/vda /root\nexec /busybox switch_root /root /lib/systemd/systemd\n' >>"$initrd/init"
chmod +x "$initrd/init"
(cd "$initrd" && find . | cpio --quiet --create --format=newc) >"$building/image/initrd.img"

# The second drive is a tar file with the test. systemd starts only this unit and what it needs.
cat >"$disk/etc/systemd/system/second-drive.service" <<'UNIT'
[Unit]
Wants=containerd.service dbus.service
After=containerd.service

[Service]
Type=exec
StateDirectory=second-drive
WorkingDirectory=/var/lib/second-drive
ExecStart=/bin/sh -ec 'tar -xf /dev/vdb; exec sh arm64.sh'
UNIT
printf '[Unit]\nWants=second-drive.service\nAllowIsolate=yes\n' >"$disk/etc/systemd/system/default.target"

mkfs.ext4 -q -F -d "$disk" "$building/image/disk.img" 2G >>"$log" 2>&1
mv "$building/image" "$image"

find "$cache" -maxdepth 1 -name 'arm64-*' -type d ! -path "$image" ! -path "$building" -mtime +14 -exec rm -rf --one-file-system {} +
echo "built $image ($(du -sh "$image" | cut -f1))"
