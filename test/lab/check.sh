#!/bin/bash
# Checks "make lab" as a user would use it. Run it as root in the repository's root.
set -euo pipefail
name=check-$$
tmp=$(mktemp -d)

finish() {
	trap '' INT TERM HUP
	kill $(jobs -p) 2>/dev/null || true
	wait
	LAB_NAME=$name test/lab/lab.sh remove >/dev/null
	rm -rf "$tmp"
}
trap finish EXIT
trap 'exit 1' INT TERM HUP

fail() { echo "FAIL: $*" >&2; exit 1; }
# Make runs in the background, because bash delays a trap until a command in the foreground has ended.
lab() { make lab NAME=$name RUN="$1" <&0 & wait $!; }

# step runs its standard input in the lab, as a script that ends at the first failure.
step() { # title
	echo "$1"
	cat >"$tmp/step"
	lab "bash -euo pipefail -c '. $tmp/helpers; . $tmp/step'" </dev/null || fail "$1"
}
cat >"$tmp/helpers" <<'END'
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
eventually() { timeout 90 bash -o pipefail -c "until $1; do sleep 0.5; done" >/dev/null 2>&1 || { echo "never: $1" >&2; false; }; }
fails() { if "$@" >/dev/null 2>&1; then echo "has succeeded: $*" >&2; false; fi; }
END

echo "two calls at the same time create one lab"
make lab NAME=$name RUN='echo $WARREN_LAB' >"$tmp/first" &
first=$!
lab 'echo $WARREN_LAB' >"$tmp/second"
wait $first
dir=$(<"$tmp/first")
[[ -d $dir && $dir = $(<"$tmp/second") ]] || fail "the labs are \"$dir\" and \"$(<"$tmp/second")\""

echo "RUN keeps quotes, variables, input and failure"
lab 'echo "$M1" '\''$(a  #b'\'' ${UNSET:-c} $(cat) | tr c C' <<<input >"$tmp/output"
[ "$(<"$tmp/output")" = '10.77.0.11 $(a  #b C input' ] || fail "the output is $(<"$tmp/output")"
! lab false 2>/dev/null || fail "a command that fails does not fail make"
! make lab NAME=../x RUN=true 2>/dev/null || fail "a path is accepted as a name"

# "ip route get" only asks the kernel, and sends nothing.
https_proxy=http://m1:3128 step "there is no route out, no DNS and no proxy" <<'END'
ip route get "$M1" >/dev/null
fails ip route get 192.0.2.1
fails ip route get 2001:db8::1
[ -z "$(ip route show default; ip -6 route show default)" ]
[ -z "${https_proxy:-}" ]
fails grep nameserver /etc/resolv.conf
END

step "warrenctl and curl reach the cluster" <<'END'
[ "$(warrenctl node ls | grep -ciw ready)" = 3 ]
for image in "$HELLO":{1,2,checked} "$POSTGRES" "$APPS" "$ETCD"; do
	path=${image#*/}
	curl -fsS -o /dev/null "$REGISTRY/v2/${path%:*}/manifests/${path#*:}"
done
warrenctl service create --name web --replicas 3 --publish 8080:8080 --route web.test "$HELLO:1" >/dev/null
echo "$M2 web.test" >>/etc/hosts
eventually 'curl -fsS -m 2 m3:8080 | grep "version 1"'
eventually 'curl -fsSk -m 2 https://web.test | grep "version 1"'
[ "$(on m2 hostname)" = m2 ]
END
! grep -qw 'web\.test' /etc/hosts || fail "the lab has changed the host's /etc/hosts"

step "a cable is cut and connected" <<'END'
machine partition m3
fails curl -m 1 m3:8080
on m3 true
machine heal m3
eventually 'curl -fsS -m 2 m3:8080'
END

step "warrenctl works while a machine is off, and the machine boots again" <<'END'
for step in 'kill m1' 'shutdown m2'; do
	m=${step#* }
	machine $step
	fails on $m true
	fails curl -m 1 $m:8080
	eventually 'warrenctl manager ls | grep Unreachable'
	machine boot $m
	eventually "curl -fsS -m 2 $m:8080"
	eventually '[ "$(warrenctl manager ls | grep -cwE "Leader|Reachable")" = 3 ]'
done
fails machine kill m4
END

echo "removal leaves nothing"
lab 'sleep 600 >/dev/null 2>&1 & echo $!' >"$tmp/sleeper"
holder=$(pgrep --full -- "^build/lab -hold $name\$")
make lab-rm NAME=$name
id=${dir##*/}
left=$(
	grep "$id" /proc/self/mountinfo
	pgrep --list-full --full "$id"
	find /run/netns /run/systemd/nspawn /run/warren-lab /var/lib/warren-test /sys/fs/cgroup -maxdepth 3 \
		\( -name "*$id*" -o -name "$name" -o -name "$name.lock" \) 2>/dev/null
	for pid in "$holder" "$(<"$tmp/sleeper")"; do
		timeout 10 bash -c "while [ -e /proc/$pid/exe ]; do sleep 0.1; done" || echo "process $pid"
	done
) || true
[ -z "$left" ] || fail "the lab has left: $left"
echo PASS
