package version

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// source is a git repository with the files that compute versions. All its commits have the same
// time, as after a rebase.
type source struct {
	t   *testing.T
	dir string
}

func newSource(t *testing.T) source {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	_, _ = os.ReadDir(root + "/packaging") // makes Go's cache of results notice a change of the scripts
	s := source{t, t.TempDir()}
	s.run(`mkdir packaging; cp "$1"/.gitattributes .; cp "$1"/packaging/{identity,version}.sh packaging
		echo 0.5.0 >VERSION; git init -q; git add .; git commit -qm first`, root)
	return s
}

// run runs commands in the repository, and returns their output.
func (s source) run(commands string, args ...string) string {
	s.t.Helper()
	shell := exec.CommandContext(s.t.Context(), "bash", append([]string{"-ec", commands, "bash"}, args...)...)
	shell.Dir = s.dir
	shell.Env = []string{
		"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1", "GIT_COMMITTER_DATE=2027-01-02T04:04:05+01:00",
		"GIT_AUTHOR_NAME=test", "GIT_COMMITTER_NAME=test", "EMAIL=test@warren.invalid",
	}
	out, err := shell.CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s %q: %v: %s", commands, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (s source) version() string { return strings.Fields(s.run("packaging/identity.sh"))[0] }

func TestVersionsOfSuccessiveCommitsAscend(t *testing.T) {
	s := newSource(t)
	_, noDpkg := exec.LookPath("dpkg")
	const commit = "git commit -qam next --allow-empty"
	before := "0.4.0~dev.20261228045027" // the packages of 0.4.0
	ascends := func(before, now string) {
		s.run(`printf '%s\n' "$1" "$2" | sort -V --check`, before, now) // as `cluster upgrade` sorts
		if noDpkg == nil {
			s.run(`dpkg --compare-versions "$1" lt "$2"`, before, now)
		}
	}
	ascends("0~20261226.051310.b817fa5bf1dd", before) // 0.3.0
	for _, step := range []struct{ commands, want string }{
		{"", "v0.5.0-dev.20270102030405"},
		{commit, "v0.5.0-dev.20270102030406"},
		{"echo >>.gitattributes", "v0.5.0-dev.20270102030406-dirty"},
		{commit + "; git tag v0.5.0-rc.1", "v0.5.0-rc.1"},
		{commit, "v0.5.0-rc.1-1-g"},
		{"git tag v0.5.0", "v0.5.0"},
		{commit, "v0.5.0-1-g"},
		{"echo 0.10.0 >VERSION; " + commit, "v0.10.0-dev.20270102030410"},
	} {
		s.run(step.commands)
		got := s.version()
		if got != step.want && (!strings.HasSuffix(step.want, "-g") || !strings.HasPrefix(got, step.want)) {
			t.Errorf("after %q: got %s, want %s", step.commands, got, step.want)
		}
		now := s.run(`packaging/version.sh "$1"`, got)
		ascends(before, now)
		before = now
	}
}

func TestSourceWithoutGitHasVersion(t *testing.T) {
	s := newSource(t)
	// The copies are inside the repository, whose history must not count for them.
	const fromArchive = "rm -rf copy; git archive --prefix=copy/ HEAD | tar -xm; copy/packaging/identity.sh"
	for _, commands := range []string{"", "git tag v0.5.0"} {
		s.run(commands)
		if got, want := s.run(fromArchive), s.run("packaging/identity.sh"); got != want {
			t.Errorf("after %q: the archive has %s, and the clone %s", commands, got, want)
		}
	}
	if got := s.run("cp -r packaging copy; copy/packaging/identity.sh"); got != "v0.5.0-dev unknown unknown" {
		t.Errorf("a copy of the files has %s", got)
	}
}
