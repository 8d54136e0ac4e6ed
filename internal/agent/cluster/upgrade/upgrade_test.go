package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The program systemd-run is replaced by a script that writes the result of an installation, or only
// an error. The real one runs in the stories in test/e2e/packages.
const systemdRun = `#!/bin/sh
for argument; do
	case $argument in
	--property=StandardOutput=append:*) result=${argument#*append:} ;;
	--property=StandardError=append:*) log=${argument#*append:} ;;
	--property=ExecStopPost=*) end=${argument#--property=ExecStopPost=} ;;
	esac
done
case " $* " in
*" warren 2.0 newer warren-agent ") printf 'package warren-agent 2.0\nboot b\ndone\n' >>"$result" ;;
*) echo 'E: Version was not found' >>"$log" ;;
esac
$end
`

const systemctl = "#!/bin/sh\n[ \"$1\" != show ] || printf 'LoadState=%s\\nActiveState=inactive\\n' \"$LOAD_STATE\"\n"

func TestUpgradeReturnsResultOrOutputOfPackageManager(t *testing.T) {
	programs := t.TempDir()
	t.Setenv("PATH", programs+":"+os.Getenv("PATH"))
	t.Setenv("LOAD_STATE", "not-found")
	for name, script := range map[string]string{"systemd-run": systemdRun, "systemctl": systemctl} {
		if err := os.WriteFile(filepath.Join(programs, name), []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	m := New(t.Context(), filepath.Join(t.TempDir(), "upgrade"), "")
	install := func(version string) (*warrenv1.NodeSoftware, error) {
		var last *warrenv1.UpgradeNodeResponse
		err := m.Upgrade(t.Context(), &warrenv1.UpgradeNodeRequest{
			Step: warrenv1.UpgradeStep_UPGRADE_STEP_WARREN, Version: version, Packages: []string{"warren-agent"},
		}, func(r *warrenv1.UpgradeNodeResponse) error { last = r; return nil })
		return last.GetSoftware(), err
	}
	if _, err := install("3.0"); err == nil || !strings.Contains(err.Error(), "E: Version was not found") {
		t.Errorf("a version that does not exist: %v", err)
	}
	has, err := install("2.0")
	if err != nil || len(has.GetPackages()) != 1 || has.GetPackages()[0].GetVersion() != "2.0" {
		t.Errorf("got %v, %v", has, err)
	}
	t.Setenv("LOAD_STATE", "masked")
	if _, err := install("2.0"); err == nil || !strings.Contains(err.Error(), "has forbidden upgrades") {
		t.Errorf("a masked unit: %v", err)
	}
}
