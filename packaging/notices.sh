#!/bin/bash
# Prints the licenses of all modules in a program, and of the npm packages in the dashboard that
# warrenctl and warren-manager contain. Most licenses require this.
set -euo pipefail
shopt -s extglob nocaseglob nullglob
program=$1
echo "$(basename "$program") contains these modules, under these licenses."
cache=$(go env GOMODCACHE)
# The first column becomes the module's folder, in which "!a" stands for "A":
# https://go.dev/ref/mod#module-cache
modules=$(go version -m "$program" | awk '$1 == "dep" || $1 == "mod" && $2 != "github.com/cuemby/warren" { print $2 "@" $3, $2, $3 }' |
	sed ':a; s/^\([^ ]*\)\([A-Z]\)/\1!\l\2/; ta')
while read -r folder module version; do
	found=("$cache/$folder"/@(license|licence|copying|notice)*)
	if [ ${#found[@]} = 0 ]; then
		echo "notices.sh: $module has no license in $cache/$folder" >&2
	fi
	printf '\n==== %s %s\n' "$module" "$version"
	for file in "${found[@]}"; do
		[ ! -f "$file" ] || { echo && cat "$file"; }
	done
done <<<"$modules"
if [[ $(basename "$program" .exe) == @(warrenctl|warren-manager) ]]; then
	modules=internal/webui/page/node_modules
	npm ls --prefix internal/webui/page --omit=dev --all --parseable | sed -n "s|.*/$modules/||p" | LC_ALL=C sort | while read -r module; do
		node -p "p = require('./$modules/$module/package.json'); '\n==== ' + p.name + ' ' + p.version + ' (' + p.license + ')\n'"
		cat /dev/null "$modules/$module"/@(license|licence)*
	done
fi
printf '\n==== Go %s\n\n' "$(go version "$program" | sed 's/.*go//')"
cat "$(go env GOROOT)/LICENSE"
