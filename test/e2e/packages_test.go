//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/machine"
	"github.com/cuemby/warren/test/released"
)

// "make host-packages" creates Warren's packages, and an apt repository with the .deb packages.
const (
	packages   = "../../build/packages"
	repository = "../../build/apt"
)

// "make test-packages" also creates a later release, as "make release" does, and a repository with
// the packages of both versions.
const (
	nextRelease      = "../../build/next"
	packagesOfNext   = nextRelease + "/v999.0.0"
	repositoryOfNext = "../../build/apt-next"
)

// TestInstalledPackages runs scripts on machines on which Warren was installed only from its
// packages.
func TestInstalledPackages(t *testing.T) {
	t.Parallel()
	ctx, _ := prepare(t)
	if _, err := os.Stat(repository + ".done"); err != nil {
		t.Fatalf("run \"make host-packages\" first: %v", err)
	}
	images, err := image.Build(ctx, "1")
	if err != nil {
		t.Fatal(err)
	}
	last, _ := released.Last()
	all := maps.Clone(commands)
	all["repository"] = tell(func(s *story, names []string) error {
		if len(names) > 1 && names[0] == "--released" {
			return addRepository(s, repository+"-"+strings.Replace(names[1], "last", last, 1), names[2:])
		}
		return addRepository(s, repository, names)
	})
	all["release"] = tell(func(s *story, names []string) error { return addRepository(s, repositoryOfNext, names) })
	all["stored"] = tell(putStoredData)
	all["drill"] = tell(putDrillApplication)
	all["publish"] = publishRelease
	all["rpm"] = runRPM
	all["rpms"] = tell(putRPMs)
	all["dnf"] = runDNF
	all["ansible"] = runAnsible
	all["cloud-init"] = runCloudInit
	testscript.Run(t, testscript.Params{
		Dir:                "packages",
		RequireUniqueNames: true,
		Setup: func(env *testscript.Env) error {
			options, err := machinesFor(ctx, env)
			if err != nil {
				return err
			}
			env.Setenv("LAST", "v"+last)
			return newStory(ctx, env, options, images)
		},
		Cmds: all,
	})
}

// machinesFor returns the options of a script's machines. Scripts whose names begin with "tools-" get
// machines with dnf, zypper, needrestart, firewalls and crun.
func machinesFor(ctx context.Context, env *testscript.Env) (machine.Options, error) {
	if !strings.HasPrefix(filepath.Base(env.WorkDir), "script-tools-") {
		return machine.Options{}, nil
	}
	path, err := exec.CommandContext(ctx, "../machine/toolsimage.sh", "--path").Output()
	root := strings.TrimSpace(string(path))
	if _, missing := os.Stat(root); err != nil || missing != nil {
		return machine.Options{}, fmt.Errorf("run \"make tools-image\" first: %w", errors.Join(err, missing))
	}
	return machine.Options{Root: root}, nil
}

// putRPMs runs the script command "rpms M...". It copies the .rpm packages that are being tested to
// /root/rpms on the machines, and those of the later release to /root/next.
func putRPMs(s *story, names []string) error {
	for _, name := range names {
		m, err := s.machine(name)
		if err != nil {
			return err
		}
		for to, pattern := range map[string]string{"/root/rpms": packages + "/*.rpm", "/root/next": packagesOfNext + "/*.rpm"} {
			files, err := filepath.Glob(pattern)
			err = errors.Join(err, os.Mkdir(m.HostPath(to), 0o755))
			for _, file := range files {
				err = errors.Join(err, copyProgram(filepath.Join(m.HostPath(to), filepath.Base(file)), file))
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// addRepository configures machines so that apt installs packages only from one repository. It
// implements two script commands. After the command "repository", the machines find the packages
// that are being tested, or with --released, those of 0.2.0, 0.3.0 or the last release, whose
// version is $LAST. After the command "release", they also find a later version, as after a new
// release.
//
//	repository [--released NUMBER|last] M...
//	release M...
func addRepository(s *story, repository string, names []string) error {
	if _, err := os.Stat(repository); err != nil {
		return fmt.Errorf("run \"make test-packages\" first: %w", err)
	}
	for _, name := range names {
		m, err := s.machine(name)
		if err != nil {
			return err
		}
		if err := cluster.AddRepository(s.ctx, m, repository); err != nil {
			return err
		}
	}
	return nil
}

// publishRelease runs the script command "publish". It serves the later release on the network of
// the machines. $RELEASES becomes its URL.
func publishRelease(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) > 0 {
		ts.Fatalf("%v", errUsage)
	}
	if _, err := os.Stat(packagesOfNext); err != nil {
		ts.Fatalf("run \"make test-packages\" first: %v", err)
	}
	s := storyOf(ts)
	listener, err := s.lab.Listen(s.ctx, "80")
	ts.Check(err)
	server := &http.Server{Handler: http.FileServer(http.Dir(nextRelease)), ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }() // returns when the server is closed
	ts.Defer(func() { _ = server.Close() })
	host, _, _ := strings.Cut(s.lab.Registry(), ":")
	ts.Setenv("RELEASES", "http://"+host)
}

// runDNF runs the script command "dnf M ARG...". It runs the host's dnf in the network of machine M,
// for an empty system in the folder $WORK/system.
func runDNF(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) < 2 {
		ts.Fatalf("%v", errUsage)
	}
	m, err := storyOf(ts).machine(args[0])
	ts.Check(err)
	dnf := []string{fmt.Sprintf("--net=/proc/%d/ns/net", m.Leader()), "dnf", "--installroot", ts.MkAbs("system"), "--releasever", "1"}
	if err := ts.Exec("nsenter", append(dnf, args[1:]...)...); (err != nil) != neg {
		ts.Fatalf("dnf %q: got the error %v", args[1:], err)
	}
}

// putStoredData runs the script command "stored RELEASE M". It gives machine M the data of a manager
// that a released version has written. RELEASE is a folder in test/released/data.
func putStoredData(s *story, args []string) error {
	if len(args) != 2 {
		return errUsage
	}
	m, err := s.machine(args[1])
	if err != nil {
		return err
	}
	archive := filepath.Join("../released/data", args[0], "m1-var-lib-warren.tar.gz")
	if said, err := exec.CommandContext(s.ctx, "tar", "--extract", "--file", archive, "--directory", m.HostPath("/var/lib"), "warren/manager").CombinedOutput(); err != nil {
		return fmt.Errorf("unpack %s: %w: %s", archive, err, said)
	}
	return nil
}

// putDrillApplication runs the script command "drill M". It copies the Compose file of the drill to
// /root/compose.yaml on machine M, and puts the images of its servers into the registry.
func putDrillApplication(s *story, args []string) error {
	machines, err := s.machines(args, 1, 1)
	if err != nil {
		return err
	}
	compose, err := os.ReadFile("../drill/compose.yaml")
	if err != nil {
		return err
	}
	etcd, err := image.Etcd(s.ctx, "../image/etcd.sh")
	if err != nil {
		return err
	}
	return errors.Join(
		machines[0].WriteFile(s.ctx, "/root/compose.yaml", compose, 0o600),
		image.Push(s.ctx, etcd, s.lab.Registry()+"/etcd:3", s.lab.RegistryTransport()),
		pushPostgres(s, nil),
	)
}

// runRPM runs the script command "rpm M ARG...". It runs the host's rpm program for the disk of
// machine M. In the arguments, PACKAGE.rpm stands for the file of this package, and
// next/PACKAGE.rpm for the file of the later release.
func runRPM(ts *testscript.TestScript, neg bool, args []string) {
	s := storyOf(ts)
	if len(args) < 2 {
		ts.Fatalf("%v", errUsage)
	}
	m, err := s.machine(args[0])
	ts.Check(err)
	// Debian's own rpm requires this flag as a confirmation.
	given := []string{"--force-debian", "--root", m.HostPath("/")}
	for _, arg := range args[1:] {
		if filepath.Ext(arg) == ".rpm" {
			folder := packages
			name, next := strings.CutPrefix(strings.TrimSuffix(arg, ".rpm"), "next/")
			if next {
				folder = packagesOfNext
			}
			found, err := filepath.Glob(filepath.Join(folder, name+"-[0-9]*.rpm"))
			ts.Check(err)
			if len(found) != 1 {
				ts.Fatalf("%s: found %q: run \"make test-packages\" first", arg, found)
			}
			arg, err = filepath.Abs(found[0])
			ts.Check(err)
		}
		given = append(given, arg)
	}
	command := exec.CommandContext(s.ctx, "rpm", given...)
	command.Stdout, command.Stderr = ts.Stdout(), ts.Stderr()
	switch err := command.Run(); {
	case errors.Is(err, context.Canceled), err != nil && !neg:
		ts.Check(fmt.Errorf("rpm %q: %w", given, err))
	case err == nil && neg:
		ts.Fatalf("rpm %q: it succeeded", given)
	}
}
