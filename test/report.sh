#!/bin/bash
# Prints the 20 slowest tests of some runs, and the stories that passed only when they were repeated.
#
#   report.sh RUN...
#
# The targets in tests.mk record each run in build/tests/RUN.json. Runs without a file are left out.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
runs=()
for run in "$@"; do
	[ ! -e "build/tests/$run.json" ] || runs+=("$run")
done

# results prints "SECONDS RUN PACKAGE TEST" for each test with a result: pass or fail. A test with
# subtests is left out, because its time and its result are those of its subtests.
results() {
	local event='"Action":"'$1'","Package":"github.com/cuemby/warren/([^"]*)","Test":"([^"]*)","Elapsed":([0-9.]+)'
	for run in "${runs[@]}"; do
		sed -nE "s|.*$event.*|\3 $run \1 \2|p" "build/tests/$run.json"
	done | awk '{ test = $2 " " $3 " " $4 } !(test in parent) { print } { while (sub("/[^/ ]*$", "", test)) parent[test] }'
}

echo "The 20 slowest tests:"
results pass | sort -rn | awk 'NR <= 20 { printf "%5.0f s  %-10s %s %s\n", $1, $2, $3, $4 }'

repeated=$(results fail | awk '{ print "  " $4 " (build/tests/" $2 ".json has its output)" }')
if [ -n "$repeated" ]; then
	printf 'Unstable: these stories failed, and passed when they were repeated:\n%s\n' "$repeated"
fi
