// Package version identifies this build of Warren. The programs print it, and daemons report it.
package version

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/cuemby/warren"
)

// The Makefile sets these variables with the linker's flag -X. Other builds compute them from the
// file VERSION and from what Go has recorded in the program.
var (
	// Version is that of a release, such as v1.4.2, or of a build on the way to it, such as
	// v1.4.2-dev.20261102103000. packaging/identity.sh lists all forms.
	Version string
	// Commit is the git commit of the source, and Date is the date of this commit.
	Commit string
	Date   string
)

func init() {
	if info, ok := debug.ReadBuildInfo(); ok && Version == "" {
		Version, Commit, Date = recorded(info, strings.TrimSpace(warren.VersionFile))
	}
}

// pseudo matches the versions that Go computes for commits without a tag, such as
// v0.0.0-20261102103000-1f2e3d4c5b6a (https://go.dev/ref/mod#pseudo-versions).
var pseudo = regexp.MustCompile(`[-.](\d{14})-([0-9a-f]{12})$`)

// recorded returns the version, the commit and the date of a program whose source has this number
// in the file VERSION. `go install MODULE@VERSION` records the version of the module. A build in a
// git clone also records the commit, and whether files were changed.
func recorded(info *debug.BuildInfo, number string) (version, commit, date string) {
	version, dirty := strings.CutSuffix(info.Main.Version, "+dirty")
	if parts := pseudo.FindStringSubmatch(version); parts != nil {
		version, commit = "v"+number+"-dev."+parts[1], parts[2]
		if at, err := time.Parse("20060102150405", parts[1]); err == nil {
			date = at.Format(time.RFC3339)
		}
	} else if !strings.HasPrefix(version, "v") {
		version = "v" + number + "-dev"
	}
	if dirty {
		version += "-dirty"
	}
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	return version, cmp.Or(settings["vcs.revision"], commit), cmp.Or(settings["vcs.time"], date)
}

// numbers are the versions of the releases that have no tag, by what their programs report.
var numbers = map[string]string{
	"9caa48d1a5f0": "v0.1.0", "80cac161ad53": "v0.2.0", "b817fa5bf1dd": "v0.3.0",
	"v0.4.0-dev.20261228045027": "v0.4.0",
}

// Display returns a version that a program has reported in the form for users. Comparisons with
// reported versions, and stored data, use the reported form.
func Display(reported string) string { return cmp.Or(numbers[reported], reported) }

// String returns a description of the build in one line, as --version prints it: "warren-agent
// v1.4.2 (commit 1f2e3d4, built 2026-11-02, go1.26.8, linux/amd64)".
func String(program string) string {
	var details []string
	if Commit != "" {
		details = append(details, "commit "+Commit)
	}
	if Date != "" {
		details = append(details, "built "+Date)
	}
	details = append(details, runtime.Version(), runtime.GOOS+"/"+runtime.GOARCH)
	return fmt.Sprintf("%s %s (%s)", program, Version, strings.Join(details, ", "))
}
