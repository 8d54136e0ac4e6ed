#!/bin/bash
# Builds the programs and the benchmarks of another commit, and compares them with those in bin/ and
# build/. "make bench COMPARE=commit" runs it.
#
#   compare.sh COMMIT COMMAND...   the command receives the folder with the other commit as last argument
set -euo pipefail
cd "$(dirname "$0")/../.."

wanted=$1
shift
if ! commit=$(git rev-parse --verify --quiet --end-of-options "$wanted^{commit}"); then
	echo "make bench: this clone has no commit $wanted: choose one from \"git log\", or run \"git fetch\" first" >&2
	exit 1
fi
parent=$(mktemp -d)
tree=$parent/$(git rev-parse --short "$commit")
trap 'git worktree remove --force "$tree" 2>/dev/null || true; rm -rf "$parent"' EXIT
trap 'exit 130' INT TERM

git worktree add --quiet --detach "$tree" "$commit"
# The programs get the placeholder instead of the dashboard, which would need npm's packages.
# Older commits have the page in the second folder.
echo "Building commit $(basename "$tree")"
if ! { make -C "$tree" --old-file=internal/{webui,dashboard}/dist/index.html build &&
	{ ! grep -q '^bin/warren-restic:' "$tree/Makefile" || make -C "$tree" bin/warren-restic; } &&
	go build -C "$tree" -o build/bench ./test/bench; } >"$parent/log" 2>&1; then
	tail -n 20 "$parent/log" >&2
	echo "make bench: commit $wanted cannot be built: choose another one" >&2
	exit 1
fi
# The other commit may need another root file system. Its set-up deletes old ones, perhaps also ours.
"$tree/test/setup.sh" --machines
./test/setup.sh --machines
"$@" "$tree"
