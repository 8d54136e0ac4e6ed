package machines

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Describe returns what a cluster remembers about a source. It returns nil for the repositories that
// the machines already use.
func Describe(from Packages) (*warrenv1.PackageSource, error) {
	source := &warrenv1.PackageSource{}
	switch from := from.(type) {
	case folder:
		path, err := filepath.Abs(string(from))
		if err != nil {
			return nil, err
		}
		info, err := os.Stat(path)
		if err != nil {
			return nil, err
		}
		computer, err := os.Hostname()
		if err != nil {
			return nil, err
		}
		owner, _ := access(info)
		source.Kind = &warrenv1.PackageSource_Folder{Folder: &warrenv1.PackageFolder{Path: path, Computer: computer, Owner: owner}}
	case *repository:
		source.Kind = &warrenv1.PackageSource_Repository{Repository: &warrenv1.PackageRepository{Url: from.url, Key: from.key}}
	case *release:
		source.Kind = &warrenv1.PackageSource_Release{Release: true}
	default:
		return nil, nil
	}
	return source, nil
}

// Reopen opens the source that a cluster remembers. If it is the release, `wanted` is the version.
// Another administrator may have written the source, so Reopen checks it as Source.Open checks flags.
func Reopen(source *warrenv1.PackageSource, wanted string) (Packages, error) {
	switch {
	case source.GetFolder() != nil:
		return reopenFolder(source.GetFolder())
	case source.GetRepository() != nil:
		address, err := repositoryURL(source.GetRepository().GetUrl())
		if err != nil {
			return nil, errors.New("its URL is not valid")
		}
		key, err := publicKeys([]byte(source.GetRepository().GetKey()))
		if err != nil {
			return nil, fmt.Errorf("its key %w", err)
		}
		return &repository{url: address, key: key}, nil
	case source.GetRelease():
		return openRelease(wanted)
	}
	return nil, errors.New("this version of warrenctl does not know this kind of source")
}

// reopenFolder refuses a folder that another account could have filled, because its files are
// installed as root. For example, anybody can create /tmp/dist again after a reboot.
func reopenFolder(f *warrenv1.PackageFolder) (Packages, error) {
	if computer, _ := os.Hostname(); computer != f.GetComputer() || !filepath.IsAbs(f.GetPath()) {
		return nil, errors.New("this is another computer")
	}
	info, err := os.Stat(f.GetPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("the folder no longer exists")
	}
	if err != nil {
		return nil, err
	}
	switch owner, public := access(info); {
	case owner != f.GetOwner():
		return nil, errors.New("the folder now belongs to another account")
	case public:
		return nil, errors.New("all accounts can write to the folder")
	}
	entries, err := os.ReadDir(f.GetPath())
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if info, err := os.Stat(filepath.Join(f.GetPath(), e.Name())); err == nil && fileVersion.MatchString(e.Name()) {
			if _, public := access(info); public {
				return nil, fmt.Errorf("all accounts can write to %s", e.Name())
			}
		}
	}
	if _, err := folder(f.GetPath()).verify(); err != nil {
		return nil, err
	}
	return folder(f.GetPath()), nil
}

// CheckFolder returns why later commands would refuse a folder if the cluster remembered it.
func CheckFolder(f *warrenv1.PackageFolder) error {
	if _, err := reopenFolder(f); err != nil {
		return err
	}
	return folder(f.GetPath()).checkOneVersion()
}

// plainTarget matches targets of ssh without characters that a shell interprets.
var plainTarget = regexp.MustCompile(`^(ssh://)?(\w[\w.@-]*@)?[\w:][\w.:-]*$`)

// IsPlainTarget reports whether a target that the user has not typed can be given to ssh, which puts
// the names of the host and the user into shell commands such as ProxyCommand.
func IsPlainTarget(target string) bool { return plainTarget.MatchString(target) }

// IsPlainHost reports whether a text is only a host name or an address, without a user or a scheme.
func IsPlainHost(host string) bool { return IsPlainTarget(host) && !strings.ContainsAny(host, "@/") }
