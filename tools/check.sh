#!/bin/bash
# Checks a change within a minute: lints the packages with changed files and the packages that import
# them, and runs the unit tests of these packages. A change is what differs from the point where the
# branch left main, or on main itself, from the commit before the last one.
#
# "make test" runs the tests that are skipped here: those that need root or test machines.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

base=$(git merge-base HEAD main 2>/dev/null || git merge-base HEAD origin/main 2>/dev/null || git rev-parse HEAD)
[ "$base" != "$(git rev-parse HEAD)" ] || base=$(git rev-parse --verify --quiet HEAD~1 || echo "$base")
files=$({ git diff --name-only "$base" && git ls-files --others --exclude-standard; } | sort -u)

# go list prints for each package its folder and everything that it and its tests import. The first
# column becomes a changed package if a changed file is in its folder, or in a folder below it that
# has no package, such as testdata.
packages=$(go list -e -f '{{.ImportPath}} {{join .Imports " "}} {{join .TestImports " "}} {{join .XTestImports " "}}' ./... |
	awk -v files="$files" -v module="$(go list -m)" '
		{ line[$1] = $0 }
		END {
			count = split(files, file, "\n")
			for (i = 1; i <= count; i++) {
				path = module "/" file[i]
				while (sub("/[^/]*$", "", path) && path != module) if (path in line) { changed[path]; break }
			}
			for (name in line) {
				split(line[name], word, " ")
				for (i in word) if (word[i] in changed) { sub(module, ".", name); print name; break }
			}
		}' | sort)
if [ -z "$packages" ]; then
	echo "no package has changed since $(git log -1 --format='%h (%s)' "$base")"
	exit
fi

# In a user namespace, the tests of root have the rights of root to files, but another user id.
run=()
[ "$(id -u)" != 0 ] || run=(-exec 'unshare --user --map-user=65534 --map-group=65534')
echo "$(wc -l <<<"$packages") packages"
go run ./test/longlines
# shellcheck disable=SC2086 # one word for each package
bin/golangci-lint run --allow-serial-runners $packages
tested=$(sed '/^.\/test\//d' <<<"$packages")
# shellcheck disable=SC2086
[ -z "$tested" ] || go test -short -vet=off "${run[@]}" $tested | sed '/no test files/d'
