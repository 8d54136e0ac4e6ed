//go:build linux

package e2e

import (
	"context"
	"flag"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
)

// built is the directory where "make build" puts the programs.
const built = "../../bin"

// storiesAtOnce is the default number of scripts that run at the same time. A script mostly waits
// for machines to boot, or for time to pass. So with one script for each processor, the processors
// would be idle most of the time. With more scripts than storiesAtOnce, the scripts slow each other
// down.
const storiesAtOnce = 3

func TestMain(m *testing.M) {
	flag.Parse()
	if why := whySkipped(); why != "" {
		// Go does not cache the result if no test has run. So each run prints the notice.
		notify(why)
		return
	}
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
	if !given {
		if err := flag.Set("test.parallel", strconv.Itoa(max(storiesAtOnce, runtime.GOMAXPROCS(0)))); err != nil {
			panic(err)
		}
	}
	m.Run()
}

func TestEndToEndScripts(t *testing.T) {
	t.Parallel()
	ctx, binDir := prepare(t)
	images, err := image.Build(ctx, "1", "2", image.Checked)
	if err != nil {
		t.Fatal(err)
	}
	testscript.Run(t, testscript.Params{
		Dir:                "scripts",
		RequireUniqueNames: true,
		Setup: func(env *testscript.Env) error {
			options, err := machinesFor(ctx, env)
			if err != nil {
				return err
			}
			options.BinDir = binDir
			return newStory(ctx, env, options, images)
		},
		Cmds: commands,
	})
}

// prepare returns a folder with the programs for the test machines, and a context that Ctrl-C
// cancels. The cancellation ends the scripts, and each script then removes its machines.
func prepare(t *testing.T) (ctx context.Context, binDir string) {
	t.Helper()
	if err := cluster.CheckBinaries(built); err != nil {
		t.Fatal(err)
	}
	// The test machines run copies of the programs. So a build during the test does not change the
	// programs under test.
	binDir = t.TempDir()
	for _, program := range cluster.WithRestic(built) {
		if err := copyProgram(filepath.Join(binDir, program), filepath.Join(built, program)); err != nil {
			t.Fatal(err)
		}
	}
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	t.Cleanup(stop)
	return ctx, binDir
}

func copyProgram(to, from string) error {
	program, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, program, 0o755)
}

// versions contains the versions of the test image. The key is the tag that the scripts use, such
// as 1 in $HELLO:1.
type versions = map[string]v1.Image
