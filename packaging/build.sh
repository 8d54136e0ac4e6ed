#!/bin/bash
# Creates the .deb and .rpm packages of one architecture from the programs of "make build". The same
# commit always creates identical packages.
#
#   build.sh ARCH BIN DOCUMENTS OUT
#
# DOCUMENTS is the folder with the generated man pages and configuration files. The environment must
# have VERSION, COMMIT_TIME and NFPM. COMPRESSION can be gzip:1, which is seven times as fast, for
# packages that nobody downloads.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export ARCH=$1 BIN=$2 OUT=$4
documents=$3 compression=${COMPRESSION:-gzip}
export SOURCE_DATE_EPOCH MAINTAINER='Warren maintainers <opensource@cuemby.com>' RELEASE=
SOURCE_DATE_EPOCH=$(date -d "$COMMIT_TIME" +%s)
VERSION=$(packaging/version.sh "$VERSION")
export VERSION
export TZ=UTC LC_ALL=C
umask 022

# The page names its script by a digest, so this also finds programs with an older dashboard.
script=$(grep -os 'main-[A-Z0-9]*\.js' internal/webui/dist/index.html || true)
for program in warrenctl warren-manager; do
	if [ -z "$script" ] || ! grep -qF "dist/assets/$script" "$BIN/$program"; then
		echo "build.sh: $BIN/$program does not contain the dashboard: run \"make packages\", which builds it" >&2
		exit 1
	fi
done

WORK=$(mktemp -d)
export WORK
trap 'rm -rf "$WORK"' EXIT
mkdir -p "$OUT" "$WORK"/{man1,man8,deb,rpm,notices}
rm -f "$OUT"/*"$ARCH".deb "$OUT"/*."$([ "$ARCH" = amd64 ] && echo x86_64 || echo aarch64)".rpm

cp "$documents"/{manager,agent,ingress,mirror}.yaml "$documents"/warrenctl.{bash,zsh,fish} "$WORK"
for page in "$documents"/*.[18]; do
	gzip -9n <"$page" >"$WORK/man${page##*.}/$(basename "$page").gz"
done
cat >"$WORK/copyright" <<TEXT
Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: Warren
Source: https://github.com/cuemby/warren
Comment: The licenses of the linked Go modules are in THIRD-PARTY.gz beside this file.
 In warren-agent and warren-manager, it also has the license of restic (BSD-2-Clause).

Files: *
Copyright: $(date -u -d "@$SOURCE_DATE_EPOCH" +%Y) Cuemby and the authors of Warren
License: Apache-2.0
 On Debian systems, the text of the license is in /usr/share/common-licenses/Apache-2.0.
TEXT
gzip -9n >"$WORK/changelog.gz" <<TEXT
warren ($VERSION) unstable; urgency=medium

  * Changes: https://github.com/cuemby/warren, CHANGELOG.md

 -- $MAINTAINER  $(date -u -R -d "@$SOURCE_DATE_EPOCH")
TEXT

for page in "$WORK"/man1/*; do
	echo "  - {src: \"$page\", dst: /usr/share/man/man1/$(basename "$page"), packager: rpm, type: doc, file_info: {mode: 0644}}"
done >"$WORK/pages"

# fill SCRIPT FORMAT DAEMON: prints a maintainer script of a daemon.
fill() {
	local units=$3.service part piece upgrade=restart
	[ "$3" = warren-agent ] && units="warren-wireguard.socket $units"
	[ "$2" = rpm ] && upgrade=try-restart
	# A reload closes no connection.
	[ "$3" = warren-ingress ] && upgrade=try-reload-or-restart units="warren-ingress-http.socket warren-ingress-https.socket warren-ingress-http3.socket $units"
	# The agent starts this daemon when it is needed.
	[ "$3" = warren-mirror ] && upgrade=try-restart units=warren-mirror.socket
	while IFS= read -r line || [ -n "$line" ]; do
		[[ $line != *systemd-sysusers* && $line != *systemd-tmpfiles* || -e systemd/$3.sysusers ]] || continue
		for part in TAKEDOWN PURGE; do
			if [[ $line == "@$part@"* ]]; then
				piece=packaging/$2/$3.${part,,}
				[ ! -e "$piece" ] || cat "$piece"
				line=${line#"@$part@"}
			fi
		done
		line=${line//@DAEMON@/$3}
		line=${line//@UPGRADE@/$upgrade}
		printf '%s\n' "${line//@UNITS@/$units}"
	done <"packaging/$2/$1"
}
for daemon in warren-manager warren-agent warren-ingress warren-mirror; do
	for script in postinst prerm postrm; do fill $script deb $daemon >"$WORK/deb/$daemon.$script"; done
	for script in post preun postun; do fill $script rpm $daemon >"$WORK/rpm/$daemon.$script"; done
done

# nfpm_package ARGS: runs nfpm and shows its output only if it fails.
nfpm_package() {
	"$NFPM" package "$@" >"$WORK/nfpm" || { cat "$WORK/nfpm" >&2; return 1; }
}
restic_notices=$(packaging/notices.sh "$BIN/warren-restic")
for package in warren-manager warren-agent warren-ingress warren-mirror warrenctl; do
	{
		packaging/notices.sh "$BIN/$package"
		! grep -q warren-restic "packaging/$package.yaml" || printf '\n%s\n' "$restic_notices"
	} | gzip -9n >"$WORK/notices/$package.gz"
	# nfpm replaces variables only in some fields.
	format=$(cat "$documents/${package#warren-}.format" 2>/dev/null || true) # of the data that the daemon writes
	sed -e "s|\${WORK}|$WORK|g" -e "s|\${FORMAT}|$format|" -e "s|\${BIN}|$BIN|g" -e "s|\${RELEASE}|$RELEASE|" -e "s|^rpm:|deb: {compression: $compression}\nrpm:\n  compression: $compression|" -e "s|>= \${VERSION}|>= $VERSION|" -e "/build.sh puts them here/r $WORK/pages" "packaging/$package.yaml" >"$WORK/$package.yaml"
	find "$WORK" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +
	nfpm_package --config "$WORK/$package.yaml" --packager deb --target "$OUT/"
	# In .rpm, the description does not start with the summary, and the release is part of the version.
	sed -i -e "s|^release:.*|release: 1|" -e '/^description: |$/{n;d}' "$WORK/$package.yaml"
	nfpm_package --config "$WORK/$package.yaml" --packager rpm --target "$OUT/"
done
