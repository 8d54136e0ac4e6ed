# Prints "missing" if no package of containerd is installed or offered. If the package manager cannot
# answer, for example because it is busy, the script prints nothing. Argument: the package manager.
export LC_ALL=C
case $1 in
apt-get)
	offered() { apt-cache policy containerd containerd.io | grep -E '(Installed|Candidate):' | grep -qv '(none)'; }
	# A new machine often has no package lists yet.
	offered || ! apt-get -qq update >&2 || offered || echo missing
	;;
dnf | zypper)
	for name in containerd containerd.io; do
		! rpm -q --quiet --whatprovides $name || exit 0
	done
	# The cached package lists can be older than the package.
	if [ "$1" = dnf ]; then
		# --assumeno imports no key of a repository.
		found=$(dnf -q --assumeno --refresh repoquery --whatprovides containerd,containerd.io) && [ -z "$found" ] && echo missing
	else
		zypper -q -n refresh >&2 || true
		# Exit status 104 means that nothing was found (zypper(8)).
		zypper -q -n search --provides --match-exact containerd containerd.io >&2 || [ $? != 104 ] || echo missing
	fi
	;;
esac
true
