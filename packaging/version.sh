#!/bin/bash
# Prints the version of packages for a version that identity.sh prints, in a form that dpkg and rpm
# order correctly: v1.2.0 becomes 1.2.0. v1.2.0-rc.1 becomes 1.2.0~rc.1, which comes before 1.2.0.
# Commits after a tag become 1.2.0+4.gabcdef0.
#
#   version.sh VERSION
#
# Keep this mapping: the released `warrenctl cluster upgrade` reverses it (software.ProgramVersion), and
# waits until the daemons report the result.
set -euo pipefail
if ! [[ $1 =~ ^v([0-9.]+)(-(dev|rc)[0-9.]*)?(-([0-9]+)-(g[0-9a-f]+))?(-dirty)?$ ]]; then
	echo "version.sh: $1 is not a version such as v1.4.2 or v1.4.2-rc.1" >&2
	exit 1
fi
part=("${BASH_REMATCH[@]}")
echo "${part[1]}${part[2]:+~${part[2]#-}}${part[4]:++${part[5]}.${part[6]}}${part[7]:++dirty}"
