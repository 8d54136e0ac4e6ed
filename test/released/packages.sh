#!/bin/bash
# Builds the packages of a release in commits.txt, as its users have installed them, and prints the
# folder that contains them. Tests install them, upgrade them, and run them beside today's build.
#
#   packages.sh NUMBER
#
# The packages are built once on each machine, with the commit's own Makefile.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
commit=$(awk -v number="$1" '$1 == number { print $2; found = 1 } END { exit !found }' test/released/commits.txt) ||
	{ echo "packages.sh: test/released/commits.txt has no release $1" >&2; exit 1; }
cache=${WARREN_TEST_CACHE:-/var/cache/warren-test}
packages=$cache/packages-$commit-$(go env GOARCH)-$(sha256sum "${BASH_SOURCE[0]}" | cut -c1-12)
if [ -e "$packages" ]; then
	echo "$packages"
	exit 0
fi
if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
	echo "packages.sh: this clone lacks the released commit $commit: run \"git fetch --unshallow\"" >&2
	exit 1
fi

copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
git archive "$commit" | tar --extract --directory "$copy"
mkdir "$copy/bin"
cp bin/nfpm "$copy/bin/"
# Up to 0.3.0, an archive does not know its version, and the Makefile compiles small programs. Without
# its flags, the compiler finds most packages in the cache, because the present version needs them
# too. The programs then exceed their limit.
settings=()
[ -e "$copy/packaging/identity.sh" ] || settings=(GCFLAGS= TAGS= MAX_BINARY=1000000000
	VERSION="$(git rev-parse --short=12 "$commit")" COMMIT="$(git rev-parse "$commit")" DATE="$(git log -1 --format=%cI "$commit")")
# The set-up would build test machines of its own.
MAKEFLAGS= make --directory "$copy" --old-file=setup host-packages "${settings[@]}" >"$copy/output" 2>&1 ||
	{ cat "$copy/output" >&2; exit 1; }

# An interrupted copy must not look like a complete one.
chmod -R a+rX "$copy/build/packages"
sudo=$([ "$(id -u)" = 0 ] || echo sudo)
$sudo mkdir -p "$cache"
$sudo rm -rf "$packages.new"
$sudo cp -r "$copy/build/packages" "$packages.new"
$sudo mv -T "$packages.new" "$packages"
echo "$packages"
