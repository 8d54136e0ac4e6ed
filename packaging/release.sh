#!/bin/bash
# Makes everything that a release publishes. docs/design/releases.md describes the result.
#
#   release.sh DOCUMENTS OUT PLATFORM...
#
# A platform is an operating system and an architecture, such as linux/amd64. The environment must
# have LDFLAGS and the variables of build.sh. key.sh describes KEY.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
documents=$1 out=$2 key=${KEY:-}
shift 2
umask 022
export TZ=UTC LC_ALL=C

# The notes are this version's section of the changelog. Their links must work outside the repository.
number=$(<VERSION)
if [ -n "$key" ] && [ "$VERSION" = "v$number" ] && ! grep -qxF "## $number" CHANGELOG.md; then
	echo "release.sh: CHANGELOG.md lacks the line \"## $number\": correct the heading, and tag that commit" >&2
	exit 1
fi
notes=$(awk -v number="$number" '/^## / { inside = $2 == number; next } inside' CHANGELOG.md |
	sed -E -e '/./,$!d' -e "s|\]\(([^):#][^):]*)\)|](https://github.com/cuemby/warren/blob/$VERSION/\1)|g")
if [ -z "$notes" ]; then
	echo "release.sh: CHANGELOG.md has no section \"## $number\": write it first" >&2
	exit 1
fi

packaging/need.sh gpg=gnupg ar=binutils rpmsign=rpm createrepo_c=createrepo-c zip=zip
work=$(mktemp -d)
source packaging/key.sh
sign() { gpg --batch --yes --local-user "$key" --digest-algo SHA256 --detach-sign "$@"; }
files=$work/release/$VERSION repository=$work/release/repository
mkdir -p "$files" "$repository/rpm"
echo "$notes" >"$work/release/notes.md"
gpg --batch --armor --export-options export-minimal --export "$key" >"$files/warren.asc"
sign --output /dev/null "$files/warren.asc" # fails before the compilation if the key cannot sign

# warrenctl contains the public key, with which `--packages release` verifies downloads.
LDFLAGS+=" -X github.com/cuemby/warren/internal/ctl/machines.releaseKey=$(base64 -w0 "$files/warren.asc")"
for platform; do
	echo "building $VERSION for $platform"
	os=${platform%/*} arch=${platform#*/}
	bin=$work/bin/$os-$arch programs=(./cmd/warrenctl)
	[ "$os" != linux ] || programs+=(./cmd/warren-{manager,agent,ingress,mirror})
	GOOS=$os GOARCH=$arch GOGC=400 flock . go build -ldflags "$LDFLAGS" -o "$bin/" "${programs[@]}"
	[ "$os" != linux ] || tools/restic/build.sh "$arch" "$bin/warren-restic"
	[ "$os" != linux ] || packaging/build.sh "$arch" "$bin" "$documents" "$files"

	name=warrenctl_${VERSION#v}_${os}_$arch
	mkdir "$work/$name"
	cp "$bin"/warrenctl* LICENSE "$work/$name"
	packaging/notices.sh "$bin"/warrenctl* >"$work/$name/THIRD-PARTY"
	(
		cd "$work/$name"
		chmod u=rwX,go=rX ./*
		touch -d "$COMMIT_TIME" ./*
		if [ "$os" = windows ]; then
			zip -qX "$files/$name.zip" -- *
		else
			tar --create --owner=0 --group=0 --numeric-owner -- * | gzip -n >"$files/$name.tar.gz"
		fi
	)
done

echo "signing"
# A .deb has its signature in a further member, where debsig-verify looks for it. apt trusts the index.
for deb in "$files"/*.deb; do
	ar p "$deb" | sign --output "$work/_gpgorigin"
	ar qD "$deb" "$work/_gpgorigin"
done
rpmsign --define "__gpg $(command -v gpg)" --define "_gpg_name $key" --define "_gpg_digest_algo sha256" \
	--addsign "$files"/*.rpm >"$work/output" 2>&1 || { cat "$work/output" >&2; exit 1; }

# One folder is the repository for apt and for dnf, so that one URL serves all machines of a cluster.
packaging/apt-repo.sh "$files" "$repository" "$key" >/dev/null
cp "$files"/*.rpm "$repository/rpm"
createrepo_c --quiet --no-database "$repository"
sign --armor "$repository/repodata/repomd.xml"

go run ./packaging/sbom "$VERSION" internal/webui/page/package-lock.json "$work"/bin/*/* >"$files/warren_${VERSION#v}.cdx.json"
(
	cd "$files"
	# GitHub would rename such files, and then they would not match the checksums.
	for file in *~*; do [ ! -e "$file" ] || mv "$file" "${file//\~/.}"; done
	sha256sum -- * >"$work/SHA256SUMS"
	mv "$work/SHA256SUMS" .
	sign --armor SHA256SUMS
)

# Only a complete release appears in OUT.
rm -rf "$out"
mkdir -p "$(dirname "$out")"
mv "$work/release" "$out"
echo "$out/$VERSION is signed by $key"
