package ospackages

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestProgramVersionReversesPackageVersion(t *testing.T) {
	const script = "../../packaging/version.sh"
	_, _ = os.Stat(script) // makes Go's cache of results notice a change of the script
	for _, version := range []string{"v1.2.0", "v1.2.0-rc.1", "v1.2.0-4-gabcdef012345", "v1.2.0-rc.1-4-gabcdef012345", "v1.2.0-dev", "v1.2.0-dev.20261222133000", "v1.2.0-dirty", "v1.2.0-dev.20261222133000-dirty"} {
		out, err := exec.CommandContext(t.Context(), script, version).Output()
		if err != nil {
			t.Fatal(err)
		}
		if got := ProgramVersion(strings.TrimSpace(string(out))); got != version {
			t.Errorf("package %s: got %s, want %s", out, got, version)
		}
	}
}

func TestPackagesOfFirstReleasesShowNumbers(t *testing.T) {
	for _, c := range []struct{ ofPackage, reported, shown string }{
		{"0~20261221.123356.80cac161ad53", "80cac161ad53", "v0.2.0"},
		{"0~20261226.051310.b817fa5bf1dd", "b817fa5bf1dd", "v0.3.0"},
		{"0~20261226.051310.b817fa5bf1dd+dirty", "b817fa5bf1dd-dirty", "b817fa5bf1dd-dirty"},
		{"0.4.0~dev.20261228045027", "v0.4.0-dev.20261228045027", "v0.4.0"},
		{"0.4.0~dev.20261228043008", "v0.4.0-dev.20261228043008", "v0.4.0-dev.20261228043008"},
	} {
		if reported, shown := ProgramVersion(c.ofPackage), DisplayVersion(c.ofPackage); reported != c.reported || shown != c.shown {
			t.Errorf("%s: reported as %s, shown as %s", c.ofPackage, reported, shown)
		}
	}
}

const output = `package warren-agent 999.0.0
version warren-agent 999.0.0 2
version warren-agent 998.0.0 2
version warren-agent 0~20261222.133000.25b1c5ed 0
format warren-agent 2
updates 3
boot 1b2c
restart a newer kernel is installed
done
`

func TestParseMarksVersionsThatCannotReadData(t *testing.T) {
	got, err := Parse(output)
	if err != nil {
		t.Fatal(err)
	}
	p := Find(got, "warren-agent")
	if p.GetVersion() != "999.0.0" || len(p.GetVersions()) != 3 || p.GetVersions()[1].GetTooOld() || !p.GetVersions()[2].GetTooOld() {
		t.Errorf("got package %v", p)
	}
	if got.GetUpdates() != 3 || got.GetBootId() != "1b2c" || got.GetRestartReason() != "a newer kernel is installed" {
		t.Errorf("got %v", got)
	}
	if _, err := Parse(strings.TrimSuffix(output, "done\n")); err == nil {
		t.Error("an incomplete output is accepted")
	}
}

func TestArguments(t *testing.T) {
	got := Arguments(warrenv1.UpgradeStep_UPGRADE_STEP_WARREN, "1.0", false, []string{"warrenctl"})
	if want := "warren 1.0 newer warrenctl"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDropUninstalledPackagesOfOldAgent(t *testing.T) {
	got, err := Parse("package warren-manager package warren-manager is not installed\n" + output)
	if err != nil {
		t.Fatal(err)
	}
	DropUninstalled(got)
	if len(got.GetPackages()) != 1 || Find(got, "warren-agent") == nil {
		t.Errorf("got %v", got)
	}
}

func TestUntestedSystems(t *testing.T) {
	got := Untested(map[string]string{"m1": "debian 12", "m2": "rocky 10.0", "m3": "rocky 10.0", "old": ""})
	if len(got) != 1 || !strings.Contains(got[0], "untested on rocky 10.0 (m2, m3)") {
		t.Errorf("got %q", got)
	}
}
