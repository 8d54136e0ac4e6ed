# Sets the variable installer to the machine's package manager: apt-get, dnf, zypper, or nothing. The
# family of the system decides, because openSUSE also has dnf and a wrapper that is named apt-get.
case $(. /etc/os-release && echo " $ID ${ID_LIKE:-} ") in
*suse*) installers='zypper dnf' ;;
*' fedora '* | *' rhel '*) installers=dnf ;;
*) installers='apt-get dnf zypper' ;;
esac
for installer in $installers ''; do ! command -v "$installer" >/dev/null || break; done
