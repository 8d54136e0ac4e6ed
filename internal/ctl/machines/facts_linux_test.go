package machines

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestCertificateMayContainTheWordsOfItsFrame(t *testing.T) {
	folder := t.TempDir()
	certificate := "-----BEGIN CERTIFICATE-----\naBEGINb\ncENDd\nef\n-----END CERTIFICATE-----\n"
	if err := os.WriteFile(filepath.Join(folder, "agent-identity.pem"), []byte(certificate+certificate), 0o600); err != nil {
		t.Fatal(err)
	}
	script := strings.ReplaceAll(checkScript, "/var/lib/warren/$daemon/", folder+"/$daemon-")
	output, err := exec.CommandContext(t.Context(), "sh", "-c", script).Output()
	if want := "member agent aBEGINbcENDdef\n"; err != nil || !strings.Contains(string(output), want) {
		t.Errorf("the output lacks %q (%v):\n%s", want, err, output)
	}
}
