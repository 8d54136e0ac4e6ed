#!/bin/bash
# Builds restic for Linux: build.sh ARCH FILE
set -euo pipefail
out=$(realpath -m "$2")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# The tag leaves out large parts of Google's storage client, as restic's own releases do.
GOOS=linux GOARCH=$1 GOGC=400 flock . go build -C tools/restic -tags disable_grpc_modules -ldflags '-s -w' \
	-o "$out" github.com/restic/restic/cmd/restic
touch "$out"
