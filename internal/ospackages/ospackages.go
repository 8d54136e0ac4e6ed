package ospackages

import (
	_ "embed" // for the script
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// FindInstaller is the start of a shell script. It sets the variable installer to the name of the
// machine's package manager.
//
//go:embed installer.sh
var FindInstaller string

//go:embed upgrade.sh
var upgradeScript string

// Script is a shell script. Its standard output is for Parse. Its standard error is the output of the
// package manager.
var Script = FindInstaller + upgradeScript

var steps = map[warrenv1.UpgradeStep]string{
	warrenv1.UpgradeStep_UPGRADE_STEP_CHECK:   "check",
	warrenv1.UpgradeStep_UPGRADE_STEP_WARREN:  "warren",
	warrenv1.UpgradeStep_UPGRADE_STEP_SYSTEM:  "system",
	warrenv1.UpgradeStep_UPGRADE_STEP_RESTART: "restart",
}

// Arguments returns the arguments of the script for a step. The packages are names, or paths of files
// on the machine. For a check, files are versions that the machine can install too.
func Arguments(step warrenv1.UpgradeStep, version string, allowOlder bool, packages []string) []string {
	order := "newer"
	if allowOlder {
		order = "older"
	}
	return append([]string{steps[step], version, order}, packages...)
}

// Parse reads the output of the script.
func Parse(text string) (*warrenv1.NodeSoftware, error) {
	if !strings.HasSuffix(text, "done\n") {
		return nil, errors.New("the machine has not completed the upgrade")
	}
	s := &warrenv1.NodeSoftware{}
	formats := map[string]int{} // of the versions, by package and version
	stored := map[string]int{}  // of the data on the machine, by package
	for line := range strings.Lines(text) {
		kind, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		words := append(strings.Fields(rest), "", "", "")
		switch kind {
		case "package":
			s.Packages = append(s.Packages, &warrenv1.NodePackage{Name: words[0], Version: words[1]})
		case "version":
			if p := Find(s, words[0]); p != nil {
				p.Versions = append(p.Versions, &warrenv1.PackageVersion{Version: words[1]})
				formats[words[0]+" "+words[1]], _ = strconv.Atoi(words[2])
			}
		case "format":
			stored[words[0]], _ = strconv.Atoi(words[1])
		case "updates":
			n, _ := strconv.ParseUint(words[0], 10, 32)
			s.Updates = uint32(n)
		case "restart":
			s.RestartReason = rest
		case "system":
			s.System = strings.TrimSpace(rest)
		case "boot":
			s.BootId = words[0]
		}
	}
	for _, p := range s.GetPackages() {
		older := false // the versions are sorted
		for _, v := range p.GetVersions() {
			format := formats[p.GetName()+" "+v.GetVersion()]
			if format == 0 {
				format = releasedFormats[p.GetName()]
			}
			v.TooOld = older && format < stored[p.GetName()]
			older = older || v.GetVersion() == p.GetVersion()
		}
	}
	return s, nil
}

// DropUninstalled removes the packages that agents of version 0.3.0 report on machines with rpm although
// they are not installed. Their version is the first word of "package NAME is not installed".
func DropUninstalled(s *warrenv1.NodeSoftware) {
	s.Packages = slices.DeleteFunc(s.Packages, func(p *warrenv1.NodePackage) bool { return p.GetVersion() == "package" })
}

// Untested returns a warning for each system on which Warren's tests do not run. `systems` contains ID
// and VERSION_ID of os-release(5), by machine. A machine without them is left out.
func Untested(systems map[string]string) (warnings []string) {
	machines := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(systems)) {
		if system := strings.TrimSpace(systems[name]); system != "" && system != "debian 12" && system != "debian 13" {
			machines[system] = append(machines[system], name)
		}
	}
	for _, system := range slices.Sorted(maps.Keys(machines)) {
		warnings = append(warnings, fmt.Sprintf("Warren is untested on %s (%s): its tests run on Debian 12 and 13, "+
			"with apt, dnf 4 and zypper", system, strings.Join(machines[system], ", ")))
	}
	return warnings
}

// releasedFormats are the data formats of packages that do not declare one: those up to 0.2.0.
var releasedFormats = map[string]int{"warren-manager": 2, "warren-agent": 1}

// Find returns the package with this name, or nil if it is not installed.
func Find(s *warrenv1.NodeSoftware, name string) *warrenv1.NodePackage {
	for _, p := range s.GetPackages() {
		if p.GetName() == name {
			return p
		}
	}
	return nil
}

// untagged matches the versions of packages that were built up to 0.3.0. They consist of the
// time and the name of a commit.
var untagged = regexp.MustCompile(`^0~\d{8}\.\d{6}\.`)

// ProgramVersion returns what the programs of a package report as their version. It reverses
// packaging/version.sh.
func ProgramVersion(version string) string {
	version, dirty := strings.CutSuffix(version, "+dirty")
	if start := untagged.FindString(version); start != "" {
		version = version[len(start):]
	} else {
		release, commits, more := strings.Cut(version, "+")
		version = "v" + strings.ReplaceAll(release, "~", "-")
		if more {
			version += "-" + strings.Replace(commits, ".", "-", 1)
		}
	}
	if dirty {
		version += "-dirty"
	}
	return version
}

// DisplayVersion returns the version of a package in the form for users.
func DisplayVersion(ofPackage string) string { return version.Display(ProgramVersion(ofPackage)) }
