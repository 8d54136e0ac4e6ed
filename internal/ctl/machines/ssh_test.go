package machines

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// fakeSSH replaces ssh by a script that succeeds, and writes its arguments to the returned file.
func fakeSSH(t *testing.T) string {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte("#!/bin/sh\necho \"$@\" >>\"$0.log\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return filepath.Join(dir, "ssh.log")
}

func TestControlPathFitsWithAnyTemporaryFolder(t *testing.T) {
	ssh, noSSH := exec.LookPath("ssh")
	fakeSSH(t)
	base, err := os.MkdirTemp("/tmp", "") //nolint:usetesting // the paths of t.TempDir are too long
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(base)
	padded := func(length int) string { return base + "/" + strings.Repeat("x", length-len(base)-1) }
	for _, dir := range []string{padded(49), padded(60), padded(61), padded(120), base + "/a b", base + "/100%"} {
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		t.Setenv("TMPDIR", dir)
		group, err := Connect(t.Context(), []string{"m1"})
		if err != nil {
			t.Fatal(err)
		}
		m := group.Machines[0]
		if len(m.control)+17 > 103 {
			t.Errorf("the socket %s is too long for macOS", m.control)
		}
		if noSSH == nil { // the real ssh looks for the socket, without opening a connection
			said, _ := exec.CommandContext(t.Context(), ssh, m.options("-F", "none", "-O", "check")...).CombinedOutput()
			if !strings.Contains(string(said), "connect("+m.control+"): No such file") {
				t.Errorf("TMPDIR %s: ssh says %s", dir, said)
			}
		}
		if err := group.Close(); err != nil {
			t.Error(err)
		}
	}
}

func TestNoSharedConnectionsFromWindows(t *testing.T) {
	log := fakeSSH(t)
	group, err := connectFrom(t.Context(), "windows", []string{"m1"})
	if err != nil {
		t.Fatal(err)
	}
	if err := group.Close(); err != nil {
		t.Error(err)
	}
	if calls, err := os.ReadFile(log); err != nil || strings.Contains(string(calls), "Control") || strings.Contains(string(calls), "-O exit") {
		t.Errorf("ssh got %s, %v", calls, err)
	}
}
