package dashboard

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
)

// Testable returns an error that names what is missing for the tests in a browser. The working
// directory must be a folder in test.
func Testable() error {
	if _, err := exec.LookPath("chromium"); err != nil {
		return errors.New("chromium is not installed")
	}
	if _, err := os.Stat(filepath.FromSlash("../../internal/webui/dist/index.html")); err != nil {
		return errors.New("\"make build\" has not built the page")
	}
	return nil
}
