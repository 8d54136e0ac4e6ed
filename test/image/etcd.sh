#!/bin/bash
# Builds the layer of a container image with etcd, from Debian's package. The drill runs it.
#
# It is built once and kept outside the checkout, as that of postgres.sh.
#
#   etcd.sh          build it where it is missing
#   etcd.sh --path   print where it is, or would be
set -euo pipefail

export WARREN_TEST_DEBIAN=bookworm # has etcd 3.4
cache=${WARREN_TEST_CACHE:-/var/cache/warren-test}
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
key=$(cat "${BASH_SOURCE[0]}" "$here/../machine/rootimage.sh" | sha256sum | cut -c1-12)
layer=$cache/etcd-$key.tar

if [ "${1:-}" = --path ]; then
	echo "$layer"
	exit 0
fi
[ -e "$layer" ] && exit 0
"$here/../machine/rootimage.sh"
root=$("$here/../machine/rootimage.sh" --path)

exec 9>"$cache/lock"
flock 9
[ -e "$layer" ] && exit 0

work=$(mktemp -d "$cache/building.XXXXXX")
log=$cache/etcd.log
trap 'rm -rf --one-file-system "$work"' EXIT
echo "building an image with etcd (once): $layer"

mkdir -p "$work"/{apt/lists/partial,apt/cache/archives/partial,package,image/data}
mirror=${WARREN_TEST_MIRROR:-http://deb.debian.org/debian}
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $WARREN_TEST_DEBIAN main" >"$work/apt/sources.list"
touch "$work/apt/status"
apt=(apt-get -q -o Dir::State="$work/apt" -o Dir::State::status="$work/apt/status" -o Dir::Cache="$work/apt/cache"
	-o Dir::Etc::sourcelist="$work/apt/sources.list" -o Dir::Etc::sourceparts=- -o APT::Sandbox::User=root
	-o Acquire::Languages=none)
if ! (cd "$work" && "${apt[@]}" update && "${apt[@]}" download etcd-server) >"$log" 2>&1; then
	tail -n 20 "$log" >&2
	echo "etcd.sh: downloading etcd-server failed; another mirror can be given in WARREN_TEST_MIRROR" >&2
	exit 1
fi
dpkg-deb --extract "$work"/*.deb "$work/package"
install -D "$work/package/usr/bin/etcd" "$work/image/usr/bin/etcd"

# etcd needs only the C library and its loader, as the program true does.
chroot "$root" ldd /usr/bin/true | grep -o '/[^ ]*' | while read -r library; do
	mkdir -p "$work/image${library%/*}"
	chroot "$root" cat "$library" >"$work/image$library"
	chmod 755 "$work/image$library"
done
chmod 700 "$work/image/data"
tar -C "$work/image" --sort=name --mtime=@0 --numeric-owner -cf "$work/layer.tar" .
mv "$work/layer.tar" "$layer"
find "$cache" -maxdepth 1 -name 'etcd-*.tar' ! -path "$layer" -mtime +14 -delete
echo "built $layer ($(du -sh "$layer" | cut -f1))"
