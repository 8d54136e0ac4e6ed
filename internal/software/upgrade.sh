# Upgrades the packages of this machine, or restarts it. Then it prints what the machine has: a line
# for each fact, which begins with its name, and the line "done" at the end. Each PACKAGE is a name, or
# the path of a package's file.
#
#   STEP VERSION older|newer PACKAGE...
set -e
step=$1 version=$2 order=$3
shift 3
export LC_ALL=C DEBIAN_FRONTEND=noninteractive ZYPP_LOCK_TIMEOUT=600
for tool in apt-get dnf zypper none; do ! command -v $tool >/dev/null || break; done

# apt keeps configuration files that the administrator has changed, and refuses packages without a
# valid signature.
apt() {
	apt-get -q -y -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold \
		-o APT::Get::AllowUnauthenticated=false "$@" >&2
}

# After a power cut during an installation, dpkg's journal is not empty, and apt refuses to work.
resume() {
	[ $tool != apt-get ] || [ -z "$(ls /var/lib/dpkg/updates)" ] || dpkg --force-confold --configure -a >&2 || true
}

# Prints the version of a package if it is installed. If its upgrade was interrupted, this is the
# version before the upgrade, so that the upgrade is repeated.
installed() {
	case $tool in
	apt-get)
		dpkg-query -W -f '${db:Status-Status} ${Version} ${Config-Version}\n' "$1" 2>/dev/null |
			awk '$1 ~ /^(installed|triggers-)/ { print $2 } $1 ~ /^(half-|unpacked)/ { print $3 }'
		;;
	*) rpm -q --qf '%{VERSION}\n' "$1" 2>/dev/null || true ;;
	esac
}

# Reads descriptions of a package, and prints each version with the data format that it declares.
versions() {
	awk -F '[:, ()=]+' -v format="$1-format" '
		/^Version:/ { print_last(); version = $2; for (i = 3; i <= NF; i++) version = version ":" $i }
		{ for (i = 1; i < NF; i++) if ($i == format) number = $(i + 1) }
		function print_last() { if (version) print version, number + 0; version = number = "" }
		END { print_last() }'
}

# Prints the versions of a package that the repositories and the given files contain.
offered() {
	package=$1
	shift
	for file; do
		case $file in
		*/"$package"_*.deb) dpkg-deb -f "$file" Version Provides ;;
		*/"$package"-[0-9]*.rpm) rpm -qp --qf 'Version: %{VERSION}\n' --provides "$file" ;;
		esac
	done | versions "$package"
	case $tool in
	apt-get) apt-cache show "$package" 2>/dev/null ;;
	dnf) dnf -q repoquery --showduplicates --qf 'Version: %{version}\n%{provides}\n' "$package" ;;
	zypper) zypper -q search -s --match-exact -t package "$package" | awk -F ' *[|] *' '$4 ~ /^[0-9]/ { sub(/-[^-]*$/, "", $4); print "Version: " $4 }' ;;
	esac | versions "$package"
}

# The lists of the repositories may be locked or unreachable. Then the last ones decide.
refresh() {
	case $tool in
	apt-get) apt update || true ;;
	dnf) dnf -q -y makecache --refresh >&2 || true ;;
	zypper) zypper -q -n refresh >&2 || true ;;
	esac
}

# Prints the packages of the system with updates. Warren's own packages have a step of their own.
updates() {
	case $tool in
	apt-get) apt-get -s -q upgrade --with-new-pkgs | awk '/^Inst [^ ]+ \[/ { print $2 }' | grep -v '^warren' ;;
	dnf) dnf -q check-update --exclude='warren*' | awk 'NF == 3 { print $1 }' ;;
	zypper) zypper -q list-patches | awk -F ' *[|] *' '$7 ~ /^needed/ { print $2 }' ;;
	esac || true
}

case $step in
check) refresh ;;
warren)
	resume
	between==
	[ $tool != dnf ] || between=-
	wanted=
	for package; do
		name=$(basename "$package" | sed 's/[-_][0-9].*//')
		if [ "$(installed "$name")" != "$version" ]; then
			case $package in
			/*) wanted="$wanted $package" ;;
			*) wanted="$wanted $package$between$version" ;;
			esac
		fi
	done
	# The words of $wanted are separate arguments.
	if [ -n "$wanted" ]; then
		refresh
		case $tool-$order in
		apt-get-older) apt --allow-downgrades install $wanted ;;
		apt-get-*) apt install $wanted ;;
		dnf-older) dnf -y downgrade $wanted >&2 ;;
		dnf-*) dnf -y install $wanted >&2 ;;
		zypper-older) zypper -n install --oldpackage $wanted >&2 ;;
		zypper-*) zypper -n install $wanted >&2 ;;
		esac
	fi
	;;
system)
	resume
	refresh
	packages=$(updates)
	case $tool in
	apt-get) [ -z "$packages" ] || apt install --only-upgrade $packages ;;
	dnf) dnf -y upgrade --exclude='warren*' >&2 ;;
	# Exit status 103: the package manager itself was updated, and must run again.
	zypper) zypper -n patch >&2 || { [ $? != 103 ] || zypper -n patch >&2; } ;;
	esac
	;;
restart) systemctl reboot >&2 ;;
esac

for package in warren-manager warren-agent warren-ingress warrenctl; do
	now=$(installed $package)
	[ -n "$now" ] || continue
	echo "package $package $now"
	{ echo "$now 0"; offered $package "$@"; } | sort -rV | awk -v package=$package '!seen[$1]++ { print "version", package, $1, $2 }'
	format=$(sed -n 's/.*"format":\([0-9]*\).*/\1/p' /var/lib/warren/${package#warren-}/format.json 2>/dev/null || true)
	[ -z "$format" ] || echo "format $package $format"
done
[ $step != check ] || echo "updates $(updates | wc -l)"
echo "boot $(cat /proc/sys/kernel/random/boot_id)"
if [ -e /run/reboot-required ] || [ -e /run/reboot-needed ]; then
	echo "restart the system's updates need it"
elif [ $tool = dnf ] && dnf -q needs-restarting -r 2>/dev/null | grep -qi 'reboot is required'; then
	echo "restart the system's updates need it"
elif find /boot -maxdepth 1 -name 'vmlinuz-*' -newerct "@$(sed -n 's/^btime //p' /proc/stat)" 2>/dev/null | grep -q .; then
	echo "restart a newer kernel is installed"
fi
echo done
