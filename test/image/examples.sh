#!/bin/bash
# Builds the layer of the images that replace the public images of examples/ in tests. It has nginx,
# PHP-FPM, PostgreSQL and BusyBox from Debian's packages, and oauth2-proxy from its Go module. Paths,
# users and ports are those of the public images.
#
# It is built once and kept outside the checkout, as that of postgres.sh.
#
#   examples.sh          build it where it is missing
#   examples.sh --path   print where it is, or would be
set -euo pipefail

export WARREN_TEST_DEBIAN=bookworm # has PostgreSQL 15 and PHP 8.2
cache=${WARREN_TEST_CACHE:-/var/cache/warren-test}
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
proxy_version=$(sed -n 's,.*image: .*/oauth2-proxy:,,p' "$here/../../examples/single-sign-on/compose.yaml")
key=$(cat "${BASH_SOURCE[0]}" "$here/../machine/rootimage.sh" - <<<"$proxy_version" | sha256sum | cut -c1-12)
layer=$cache/examples-$key.tar

if [ "${1:-}" = --path ]; then
	echo "$layer"
	exit 0
fi
[ -e "$layer" ] && exit 0
"$here/../machine/rootimage.sh"
root=$("$here/../machine/rootimage.sh" --path)

exec 9>"$cache/examples.lock"
flock 9
[ -e "$layer" ] && exit 0

work=$(mktemp -d "$cache/examples.XXXXXX")
log=$cache/examples.log
trap 'cd /; umount -R "$work/root" "$work/changes" 2>/dev/null; rm -rf --one-file-system "$work"' EXIT
echo "building the images for the examples (minutes, once): $layer"

# The layers of an overlay mount cannot be on another overlay, as the cache is in a container.
mkdir "$work/changes" "$work/root" "$work/image"
mount -t tmpfs -o size=1g warren-test "$work/changes"
mkdir "$work/changes/upper" "$work/changes/work"
mount -t overlay -o "lowerdir=$root,upperdir=$work/changes/upper,workdir=$work/changes/work" warren-test "$work/root"
cp --remove-destination /etc/resolv.conf "$work/root/etc/resolv.conf"
[ ! -d /etc/apt/apt.conf.d ] || cp -n /etc/apt/apt.conf.d/* "$work/root/etc/apt/apt.conf.d/"
# The packages are only unpacked. The root has all other libraries.
if ! {
	chroot "$work/root" sh -ec 'cd /tmp
		apt-get -o Acquire::Languages=none update
		apt-get download postgresql-15 postgresql-client-15 libpq5 libxml2 libicu72 nginx nginx-common \
			php8.2-fpm libargon2-1 libsodium23 tzdata busybox
		for package in *.deb; do dpkg-deb --fsys-tarfile "$package" | tar -C / --keep-directory-symlink -xf -; done' &&
		CGO_ENABLED=0 GOBIN=$work/image/usr/bin go install -ldflags='-s -w' \
			"github.com/oauth2-proxy/oauth2-proxy/v7@$proxy_version"
} >"$log" 2>&1; then
	tail -n 20 "$log" >&2
	echo "examples.sh: fetching the programs failed, see $log" >&2
	exit 1
fi

# Copy the programs with their libraries.
cd "$work/root"
programs=(usr/lib/postgresql/15/bin/{initdb,postgres,psql,pg_isready,pg_dump,pg_restore,pg_basebackup}
	usr/sbin/{nginx,php-fpm8.2} usr/bin/{busybox,locale,setpriv})
needed=$(chroot . ldd "${programs[@]/#//}")
if grep 'not found' <<<"$needed" >&2; then
	echo "examples.sh: add the packages of these libraries to the download" >&2
	exit 1
fi
mapfile -t libraries < <(grep -o '/[^ ]*' <<<"$needed" | grep -v ':$' | sort -u)
tar --exclude='*llvmjit*' --exclude='lib/bitcode' --dereference --hard-dereference -cf - \
	"${programs[@]}" "${libraries[@]#/}" usr/lib/postgresql/15/lib usr/share/postgresql/15 usr/lib/locale/C.utf8 \
	usr/share/zoneinfo/UTC etc/nginx/{fastcgi_params,mime.types} | tar -C "$work/image" -xf -

cd "$work/image"
mkdir -p etc/nginx/conf.d tmp run/postgresql usr/share/nginx/html var/{lib/{nginx,postgresql/data},www/html}
ln -s ../run var/run
ln -s usr/bin bin
ln -s ../lib/postgresql/15/bin/{initdb,postgres,psql,pg_isready,pg_dump,pg_restore,pg_basebackup} usr/bin/
for applet in $(chroot . /usr/bin/busybox --list); do [ -e "usr/bin/$applet" ] || ln -s busybox "usr/bin/$applet"; done
for user in root:0 www-data:33 nginx:101 postgres:999; do
	echo "${user%:*}:x:${user#*:}:${user#*:}::/:/bin/sh" >>etc/passwd
	echo "${user%:*}:x:${user#*:}:" >>etc/group
done
cat >etc/nginx/nginx.conf <<'CONFIG'
user nginx;
events {}
http {
    include mime.types;
    access_log off;
    include conf.d/*.conf;
}
CONFIG
echo 'server { listen 80; root /usr/share/nginx/html; }' >etc/nginx/conf.d/default.conf
echo 'Welcome to nginx!' >usr/share/nginx/html/index.html
cat >etc/php-fpm.conf <<'CONFIG'
error_log = /proc/self/fd/2
[www]
user = www-data
listen = 9000
pm = static
pm.max_children = 1
CONFIG
cat >usr/bin/docker-entrypoint.sh <<'START'
#!/bin/sh
# Like the entrypoint of the public image: other commands run as root, the server runs as postgres,
# and clients on the network need the password.
set -e
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
	chown postgres "$PGDATA" /run/postgresql
	chmod 700 "$PGDATA"
	exec /usr/bin/setpriv --reuid postgres --regid postgres --clear-groups "$0" "$@"
fi
[ -s "$PGDATA/PG_VERSION" ] || {
	echo "${POSTGRES_PASSWORD:?}" >/tmp/password
	initdb --username postgres --auth trust --locale C.UTF-8 --pwfile /tmp/password
	echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
}
exec "$@" -c listen_addresses='*'
START
chmod 755 usr/bin/docker-entrypoint.sh
chmod 1777 tmp
tar --sort=name --mtime=@0 --numeric-owner -cf "$work/layer.tar" .
mv "$work/layer.tar" "$layer"
find "$cache" -maxdepth 1 -name 'examples-*.tar' ! -path "$layer" -mtime +14 -delete
echo "built $layer ($(du -sh "$layer" | cut -f1))"
