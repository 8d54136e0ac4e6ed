#!/bin/bash
# Installs Debian's Postfix with its stock configuration on top of the machines' root file system, and
# runs it for the tests of e-mail. The installed files are kept outside the checkout, as in postgres.sh.
#
#   postfix.sh                   install it where it is missing
#   postfix.sh --path            print where it is, or would be
#   postfix.sh --run DIR LINES   run it until this process is killed. LINES replace the listener on port
#                                25 in master.cf. The empty folder DIR receives the mailboxes, the
#                                server's certificate and its log
set -euo pipefail

export WARREN_TEST_DEBIAN=bookworm # has Postfix 3.7
cache=${WARREN_TEST_CACHE:-/var/cache/warren-test}
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
key=$(cat "${BASH_SOURCE[0]}" "$here/../machine/rootimage.sh" | sha256sum | cut -c1-12)
layer=$cache/postfix-$key.tar
root=$("$here/../machine/rootimage.sh" --path)

# Both the installation and the server run in namespaces of their own, so that their mounts and
# processes end with them. The host name is the one in the certificate.
isolated=(unshare --mount --uts --pid --kill-child "${BASH_SOURCE[0]}")
mount_root() { # an empty folder, and optionally the installed files
	hostname localhost
	mount -t tmpfs -o size=1g,mode=755 warren-test "$1"
	mkdir "$1"/{upper,work,root}
	[ -z "${2:-}" ] || tar -C "$1/upper" --numeric-owner -xpf "$2"
	mount -t overlay -o "lowerdir=$root,upperdir=$1/upper,workdir=$1/work" warren-test "$1/root"
	mount --rbind /dev "$1/root/dev"
	mount -t proc proc "$1/root/proc"
}

case ${1:-} in
--path) echo "$layer" ;;
--run) exec "${isolated[@]}" --run-inside "$2" "$3" ;;
--run-inside)
	mkdir "$2"/{mounts,mail}
	mount_root "$2/mounts" "$layer"
	new=$2/mounts/root
	chmod 1777 "$2/mail"
	mount --bind "$2/mail" "$new/var/mail"
	cp "$new/etc/ssl/certs/ssl-cert-snakeoil.pem" "$2/certificate.pem"
	sed -i '/^smtp  *inet/d' "$new/etc/postfix/master.cf"
	echo "$3" >>"$new/etc/postfix/master.cf"
	chroot "$new" postconf maillog_file=/var/mail/log maillog_file_prefixes=/var
	chroot "$new" /usr/lib/postfix/configure-instance.sh # as its systemd unit does
	chroot "$new" /usr/lib/postfix/sbin/master -w        # returns when the server listens
	echo ready
	exec sleep infinity
	;;
--install-inside)
	mount_root "$2"
	cp --remove-destination /etc/resolv.conf "$2/root/etc/resolv.conf"
	[ ! -d /etc/apt/apt.conf.d ] || cp -n /etc/apt/apt.conf.d/* "$2/root/etc/apt/apt.conf.d/"
	printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$2/root/usr/sbin/policy-rc.d" # starts no service
	DEBIAN_FRONTEND=noninteractive chroot "$2/root" sh -ec 'apt-get -o Acquire::Languages=none update
		apt-get install -y --no-install-recommends postfix'
	: >"$2/root/etc/resolv.conf"
	tar -C "$2/upper" --numeric-owner --exclude=var/lib/apt --exclude=var/cache -cf "$layer.new" .
	;;
*)
	[ -e "$layer" ] && exit 0
	"$here/../machine/rootimage.sh"
	exec 9>"$cache/lock"
	flock 9
	[ -e "$layer" ] && exit 0
	work=$(mktemp -d "$cache/building.XXXXXX")
	trap 'rmdir "$work"' EXIT
	echo "installing Postfix (once): $layer"
	if ! "${isolated[@]}" --install-inside "$work" >"$cache/postfix.log" 2>&1; then
		tail -n 20 "$cache/postfix.log" >&2
		echo "postfix.sh: installing postfix failed, see $cache/postfix.log" >&2
		exit 1
	fi
	mv "$layer.new" "$layer"
	find "$cache" -maxdepth 1 -name 'postfix-*.tar' ! -path "$layer" -mtime +14 -delete
	;;
esac
