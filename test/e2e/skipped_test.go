//go:build linux

package e2e

import (
	"flag"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/test/dashboard"
)

// whySkipped returns an empty text if the stories must run. They run only as root, and only if -run
// selects them, because they need more time than `go test` allows by default. Otherwise whySkipped
// returns the one notice of `go test ./...`, which also names what the other packages skip.
func whySkipped() string {
	var skipped []string
	switch {
	case os.Geteuid() != 0:
		skipped = append(skipped, "tests with containers, mounts, owners of files, network namespaces or test machines: they need root")
	case flag.Lookup("test.run").Value.String() == "":
		skipped = append(skipped, "the stories in test/e2e: they need built programs, and take many minutes",
			"tests that need containerd, nft or test machines, if \"make setup\" has not installed these")
	default:
		return ""
	}
	if err := dashboard.Testable(); err != nil {
		skipped = append(skipped, "tests of the dashboard in a browser: "+err.Error())
	}
	return "Skipped:\n  - " + strings.Join(skipped, "\n  - ") + "\n\"make test-all\" runs them, and \"make test\" the most important ones."
}

// notify prints a text for the user. `go test ./...` discards the output of a package whose tests
// pass. So notify writes to the standard error of the go command itself, or if the kernel does not
// permit that, to the terminal.
func notify(text string) {
	out, err := stderrOfParent()
	if err != nil {
		out, err = os.OpenFile("/dev/tty", os.O_WRONLY, 0)
	}
	if err != nil {
		fmt.Println(text)
		return
	}
	defer out.Close()
	fmt.Fprintln(out, text)
}

func stderrOfParent() (*os.File, error) {
	parent, err := unix.PidfdOpen(os.Getppid(), 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(parent)
	fd, err := unix.PidfdGetfd(parent, unix.Stderr, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "stderr"), nil
}
