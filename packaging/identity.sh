#!/bin/bash
# Prints the version, the commit and the commit's date of this source. With 0.4.0 in the file VERSION,
# the version is:
#
#   v0.4.0-dev.20261226083934   before the first tag of 0.4.0; the number is the commit's time in UTC
#   v0.4.0, v0.4.0-rc.1         on such a tag
#   v0.4.0-rc.1-3-g1f2e3d4c5b6a three commits after it
#   v0.4.0-dev                  in a copy of the files that has no history and is no archive of git
#
# Changes that are not committed add "-dirty".
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
number=$(<VERSION) dirty=
if ! [[ $number =~ ^[0-9]+\.[0-9]+\.[0-9]+$ ]]; then
	echo "identity.sh: the file VERSION must contain a number such as 1.4.2, and has \"$number\"" >&2
	exit 1
fi

# "git archive" fills in these values: see .gitattributes.
commit='$Format:%H$' date='$Format:%cI$' seconds='$Format:%ct$'
described='$Format:%(describe:tags=true,abbrev=12,match=v[0-9]*)$'
if [ -e .git ] && git rev-parse HEAD >/dev/null; then
	read -r commit date < <(git log -1 --no-show-signature --format='%H %cI')
	described=$(git describe --tags --always --abbrev=12 --dirty --match 'v[0-9]*')
	[[ $described != *-dirty ]] || described=${described%-dirty} dirty=-dirty
	# A rebase gives several commits the same time. Each counts as a second later than its parent.
	seconds=$(git log --no-show-signature --first-parent --reverse --format=%ct |
		awk '{ time = $1 > time ? $1 : time + 1 } END { printf "%.0f", time }')
fi

if [[ $described == "v$number" || $described == "v$number"-* ]]; then
	echo "$described$dirty $commit $date"
elif [[ $seconds =~ ^[0-9]+$ ]]; then
	echo "v$number-dev.$(TZ=UTC0 printf '%(%Y%m%d%H%M%S)T' "$seconds")$dirty $commit $date"
else
	echo "v$number-dev unknown unknown"
fi
