#!/bin/bash
# Creates an apt repository from the .deb packages in a folder. OUT/ gets the packages, the indices
# and the key that users must trust: warren.asc, and the same without ASCII armor as warren.gpg.
#
#   apt-repo.sh DEBS OUT [KEY]
#
# key.sh describes KEY.
set -euo pipefail
umask 022 # apt reads the files as another user
debs=$1 out=$2 key=${3:-}
packaging=$(dirname "${BASH_SOURCE[0]}")
"$packaging/need.sh" apt-ftparchive=apt-utils gpg=gnupg
compgen -G "$debs/*.deb" >/dev/null || { echo "apt-repo.sh: no packages in $debs: run \"make packages\" first" >&2; exit 1; }

work=$(mktemp -d)
source "$packaging/key.sh"

# Earlier packages stay in the repository, so that machines can go back to them.
rm -rf "$out/dists"
mkdir -p "$out/pool" "$out/dists/stable/main"
out=$(cd "$out" && pwd)
cp "$debs"/*.deb "$out/pool/"
cd "$out"
architectures=
for arch in amd64 arm64; do
	compgen -G "pool/*_$arch.deb" >/dev/null || continue
	architectures="$architectures $arch"
	mkdir "dists/stable/main/binary-$arch"
	apt-ftparchive --arch "$arch" packages pool >"dists/stable/main/binary-$arch/Packages"
	gzip -9nk "dists/stable/main/binary-$arch/Packages"
done
apt-ftparchive -o APT::FTPArchive::Release::Origin=Warren -o APT::FTPArchive::Release::Label=Warren \
	-o APT::FTPArchive::Release::Suite=stable -o APT::FTPArchive::Release::Codename=stable \
	-o APT::FTPArchive::Release::Components=main -o APT::FTPArchive::Release::Architectures="${architectures# }" \
	release dists/stable >"$work/Release"
install -m 0644 "$work/Release" dists/stable/Release
gpg --batch --yes --local-user "$key" --clearsign --output dists/stable/InRelease dists/stable/Release
gpg --batch --yes --local-user "$key" --armor --detach-sign --output dists/stable/Release.gpg dists/stable/Release
gpg --batch --yes --export "$key" >warren.gpg
gpg --batch --yes --armor --export "$key" >warren.asc
echo "$out"
