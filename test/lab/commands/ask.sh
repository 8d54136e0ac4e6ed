# ask sends an action for a machine to the lab's holder, and prints the id of the machine's process 1.
ask() { # action, machine
	local answer
	if ! answer=$(curl -q --silent --fail-with-body --unix-socket "${WARREN_LAB:-}/shell/control" \
		--data-urlencode "action=$1" --data-urlencode "name=$2" http://lab/machine); then
		echo "${0##*/}: ${answer:-no lab answers: leave this shell, and run \"make lab\"}" >&2
		return 1
	fi
	echo "$answer"
}
