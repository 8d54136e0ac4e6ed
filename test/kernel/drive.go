//go:build linux

package main

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
)

// guestPackage is the path of the Go test that runs inside the machine. Its folder also contains
// the scripts that this test runs.
const guestPackage = "test/kernel/guest"

// scriptFolders are the folders with the scripts, below guestPackage. All scripts in `scripts` use
// the same cluster. The script in `purge` removes Warren.
var scriptFolders = []string{"scripts", "purge"}

// wireguardPackage has tests that need the WireGuard of the Linux kernel. They run inside the
// machine, because the host's kernel may have no WireGuard.
const wireguardPackage, wireguardName = "internal/agent/overlay/wireguard", "wireguard"

// buildDrive creates the second drive of the machine. It is a tar file, which the machine unpacks
// into a folder. buildDrive must run in the root folder of the checkout. It adds only the scripts
// whose names match the regular expression `chosen`. If the expression matches "wireguard", it also
// adds the tests of WireGuard.
func buildDrive(ctx context.Context, path, packageDir string, chosen *regexp.Regexp) error {
	scripts, err := chooseScripts(chosen)
	if err != nil {
		return err
	}
	dir := filepath.Dir(path)
	hello := filepath.Join(dir, "hello.tar")
	if err := saveImage(ctx, hello); err != nil {
		return err
	}
	contents := []string{hello, guestPackage + "/run.sh", "test/machine/leftovers.sh"}
	tests := map[string]string{}
	if len(scripts) > 0 {
		tests["guest.test"] = guestPackage
	}
	if chosen.MatchString(wireguardName) {
		tests["wireguard.test"] = wireguardPackage
	}
	if len(tests) == 0 {
		return fmt.Errorf("%q matches neither a script in %s nor the test %q", chosen, guestPackage, wireguardName)
	}
	for name, of := range tests {
		test := filepath.Join(dir, name)
		if err := compileTest(ctx, test, of); err != nil {
			return err
		}
		contents = append(contents, test)
	}
	return writeDrive(path, packageDir, "amd64", contents, scripts)
}

// writeDrive writes the second drive: the files `contents`, the packages of an architecture in the
// folder "packages", and the scripts in their folders.
func writeDrive(path, packageDir, arch string, contents, scripts []string) (err error) {
	packages, err := findPackages(packageDir, arch)
	if err != nil {
		return err
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	drive := tar.NewWriter(file)
	defer func() { err = errors.Join(err, drive.Close()) }()
	for _, source := range contents {
		if err := addFile(drive, filepath.Base(source), source); err != nil {
			return err
		}
	}
	for _, source := range packages {
		if err := addFile(drive, "packages/"+filepath.Base(source), source); err != nil {
			return err
		}
	}
	for _, source := range scripts {
		folder := filepath.Base(filepath.Dir(source))
		if err := addFile(drive, folder+"/"+filepath.Base(source), source); err != nil {
			return err
		}
	}
	return nil
}

// findPackages returns the package files that the machine must install, one for each of Warren's
// programs.
func findPackages(dir, arch string) ([]string, error) {
	var packages []string
	for _, program := range cluster.Programs {
		found, err := filepath.Glob(filepath.Join(dir, program+"_*_"+arch+".deb"))
		if err != nil {
			return nil, err
		}
		if len(found) != 1 {
			return nil, fmt.Errorf("expected exactly one package of %s in %s, found %q: run \"make host-packages\" first", program, dir, found)
		}
		packages = append(packages, found[0])
	}
	return packages, nil
}

// chooseScripts returns the scripts whose names match the regular expression `chosen`. The names
// are compared without their suffix.
func chooseScripts(chosen *regexp.Regexp) ([]string, error) {
	var scripts []string
	for _, folder := range scriptFolders {
		all, err := filepath.Glob(filepath.Join(guestPackage, folder, "*.txtar"))
		if err != nil {
			return nil, err
		}
		for _, script := range all {
			if chosen.MatchString(strings.TrimSuffix(filepath.Base(script), ".txtar")) {
				scripts = append(scripts, script)
			}
		}
	}
	return scripts, nil
}

// compileTest compiles the test of a package so that the test can run inside the machine. It does
// not use cgo, because the machine has another version of the C library than the host.
func compileTest(ctx context.Context, path, of string) error {
	build := exec.CommandContext(ctx, "go", "test", "-c", "-trimpath", "-o", path, "./"+of)
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if output, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("compile %s: %w: %s", of, err, strings.TrimSpace(string(output)))
	}
	return nil
}

// saveImage builds the test image, which the scripts call $HELLO, and writes it to a file.
func saveImage(ctx context.Context, path string) error {
	const version = "1"
	images, err := image.Build(ctx, version)
	if err != nil {
		return err
	}
	return image.Save(images[version], "hello:"+version, path)
}

func addFile(drive *tar.Writer, name, source string) error {
	file, err := os.Open(source)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	header := &tar.Header{Name: name, Mode: int64(info.Mode().Perm()), Size: info.Size(), ModTime: info.ModTime()}
	if err := drive.WriteHeader(header); err != nil {
		return err
	}
	_, err = io.Copy(drive, file)
	return err
}
