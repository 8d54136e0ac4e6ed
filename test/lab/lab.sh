#!/bin/bash
# Creates, enters and removes labs; see docs/design/lab.md. Make runs it in the repository's root.
#
#   lab.sh enter    create the lab $LAB_NAME unless it is up, and run $LAB_RUN or a shell there
#   lab.sh demo     show the demo, keep its cluster as the lab "demo", and run a shell there
#   lab.sh remove   remove the lab $LAB_NAME
#
# These verbs compile as the user, and then call the script again as root, with the other verbs.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
[ "$1" != demo ] || export LAB_NAME=demo LAB_RUN=
name=${LAB_NAME:-default}
link=/run/warren-lab/$name
named=" NAME=$name"
[ "$name" != default ] || named=
sudo=()
[ "$(id -u)" = 0 ] || sudo=(sudo -E env "PATH=$PATH")
unset MAKEFLAGS MAKELEVEL MAKEOVERRIDES MFLAGS

fail() { echo "lab: $*" >&2; exit 1; }
ask() { curl -q --silent --noproxy '*' --fail-with-body --unix-socket "$link/shell/control" "http://lab/$1"; }
up() { ask up 2>/dev/null; }
refuse_second_demo() { fail 'the cluster of an earlier demo still runs: remove it with "make demo-rm"'; }

# Only one process at a time creates or removes the lab. Whoever has the lock deletes its file in the
# end, so a process that has waited must check that the locked file still exists.
lock() {
	mkdir -p "${link%/*}"
	until exec 9>>"$link.lock"; flock 9; [ "$link.lock" -ef /dev/fd/9 ]; do :; done
	trap 'rm -f "$link.lock"' EXIT
}
unlock() { rm "$link.lock"; trap - EXIT; exec 9>&-; }

build() { # lab or demo
	"$here/../machine/check.sh" </dev/null
	make "holder-$1" </dev/null >&2
}

# Starts the holder, and waits until it reports on file descriptor 3 that the lab is ready.
start() { # lab or demo
	rm -f "$link" # of a holder that was killed
	exec 7>&1 8< <(exec setsid "build/$1" -hold "$name" 3>&1 >&7 7>&- 9>&- </dev/null)
	local holder=$!
	trap 'trap "" INT TERM HUP; kill $holder; wait $holder || true
		fail "interrupted: the lab $name is removed"' INT TERM HUP
	read -r -u 8 || fail "the lab $name has not started"
	trap - INT TERM HUP
	exec 7>&- 8<&-
}

# Names are resolved only with the lab's hosts file. Sockets in the file system would lead out of the
# network namespace, so those of a name service cache and of an installed Warren are hidden.
isolate() {
	mount --bind "$WARREN_LAB/shell/hosts" /etc/hosts
	[ ! -e /etc/resolv.conf ] || mount --bind /dev/null /etc/resolv.conf
	if [ -e /etc/nsswitch.conf ]; then
		local switch
		switch=$(mktemp -p "$WARREN_LAB/shell")
		sed 's/^hosts:.*/hosts: files/' /etc/nsswitch.conf >"$switch"
		chmod 644 "$switch"
		mount --bind "$switch" /etc/nsswitch.conf
	fi
	for sockets in /run/nscd /run/warren; do
		[ ! -d $sockets ] || mount -t tmpfs lab $sockets
	done
	for variable in $(compgen -e); do
		case ${variable^^} in
		*_PROXY | AWS_* | WARREN_CONTEXT | WARREN_HOST | WARREN_*SOCKET | DOCKER_HOST | DOCKER_CONTEXT) unset "$variable" ;;
		esac
	done
	set -a
	. "$WARREN_LAB/shell/variables"
	PATH=$here/commands:$WARREN_LAB/bin:$PATH XDG_CONFIG_HOME=$WARREN_LAB/shell/config
	set +a
}

greet() {
	cat <<END
This is the lab $name, built from $(<"$WARREN_LAB/shell/origin").
Its network has the machines m1, m2 and m3 (\$M1...), and no route to anywhere else.

  warrenctl, curl, chromium       reach the machines; add host names of routes to /etc/hosts
  on M [COMMAND...]               run a command or a shell on a machine
  machine kill|boot|shutdown M    cut the power, power on, power off cleanly
  machine partition|heal M        disconnect the network cable, connect it again
  \$HELLO:1 \$HELLO:2 \$HELLO:checked \$POSTGRES \$APPS \$ETCD    images in \$REGISTRY
  --to s3://backups/shop --s3-endpoint \$S3    a target for backups; its keys are in the environment

END
}
stays() { echo "The lab stays up. \"make lab$named\" enters it, and \"make lab-rm$named\" removes it." >&2; }

[[ $name =~ ^[a-z0-9][a-z0-9-]{0,31}$ ]] ||
	fail "\"$name\" cannot be the name of a lab: use up to 32 lower-case letters, digits and dashes"
[[ -z ${WARREN_LAB:-} || $1 = inside ]] || fail 'this shell is in a lab: leave it with "exit" first'

case $1 in
enter)
	"${sudo[@]}" "$0" up || build lab
	exec "${sudo[@]}" "$0" open lab
	;;
demo)
	! "${sudo[@]}" "$0" up || refuse_second_demo
	build demo
	exec "${sudo[@]}" "$0" open demo
	;;
remove) exec "${sudo[@]}" "$0" close ;;
up) up ;;
open)
	lock
	if ! up; then
		start "$2"
	elif [ "$2" = demo ]; then
		refuse_second_demo
	fi
	WARREN_LAB=$(readlink "$link")
	export WARREN_LAB
	unlock
	if [[ -z ${LAB_RUN:-} && ! (-t 0 && -t 1) ]]; then
		stays
		exit
	fi
	exec nsenter --net="$WARREN_LAB/shell/network" unshare --mount --propagation slave "$0" inside
	;;
inside)
	isolate
	command=${LAB_RUN:-}
	unset LAB_RUN LAB_NAME
	[ -z "$command" ] || exec bash -c -- "$command"
	greet
	# The user's ~/.bashrc could set a proxy again, or put another warrenctl first.
	PS1="lab $name:\\w\\\$ " HISTFILE=$WARREN_LAB/shell/history bash --norc -i || true
	stays
	;;
close)
	lock
	if up; then
		ask remove >&2 || fail "the lab $name was not removed completely: the next lab tries again"
		echo "the lab $name is removed"
	elif [ -L "$link" ]; then
		rm "$link"
		echo "the process of the lab $name was killed: the next lab or test removes its files"
	else
		others=$(find "${link%/*}" -type l -printf ' %f')
		echo "no lab $name is up${others:+; NAME= selects one of:$others}"
	fi
	;;
*) fail "unknown verb $1: use enter, demo or remove" ;;
esac
