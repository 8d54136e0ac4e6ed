package limits_test

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/ctl/client/contexts"
	"github.com/cuemby/warren/internal/ctl/images/localimage"
	"github.com/cuemby/warren/internal/ctl/input/compose"
	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/manager/state"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// load reads a stack. `more` contains the names and contents of files beside compose.yaml.
func load(t *testing.T, composeFile string, more ...string) error {
	dir, files := t.TempDir(), slices.Concat(more, []string{"compose.yaml", composeFile})
	for i := 0; i < len(files); i += 2 {
		if err := os.WriteFile(filepath.Join(dir, files[i]), []byte(files[i+1]), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, err := compose.Load(t.Context(), compose.Options{Name: "shop", Dir: dir, Files: []string{"compose.yaml"}})
	return err
}

func format(template string) func(*testing.T) error {
	return func(*testing.T) error {
		return must(output.NewTemplate(template)).Print(output.Stream{Writer: io.Discard}, nil)
	}
}

func TestInputOfWarrenctl(t *testing.T) {
	const web, tooMuchText = "services: {web: {image: app}}\n", "more than 32 MiB of text"
	large, uses := strings.Repeat("x", 1<<20), "x-uses: ["+strings.Repeat("*a,", 20_000)+"]\n"
	doubling := []byte("V0=0123456789\n")
	for i := range 40 {
		doubling = fmt.Appendf(doubling, "V%d=${V%d}${V%[2]d}\n", i+1, i)
	}
	refuseAll(t, []input{
		{"anchor", tooMuchText, func(t *testing.T) error { return load(t, "x-a: &a "+large+"\n"+uses+web) }},
		{"key in an anchor", tooMuchText, func(t *testing.T) error { return load(t, "x-a: &a\n  ? "+large+"\n  : 1\n"+uses+web) }},
		{"variables in .env", tooMuchText, func(t *testing.T) error { return load(t, web, ".env", string(doubling)) }},
		{"variables in env_file", tooMuchText, func(t *testing.T) error {
			return load(t, "services: {web: {image: app, env_file: web.env}}\n", "web.env", string(doubling))
		}},
		{"variable in a Compose file", tooMuchText, func(t *testing.T) error {
			return load(t, "x-a: "+strings.Repeat("${A}", 20_000)+"\n"+web, ".env", "A="+large)
		}},
		{"many values in a Compose file", "the limit is 400000 commas", func(t *testing.T) error {
			return load(t, web+"x-a: ["+strings.Repeat("1,", 2_000_000)+"]\n")
		}},
		{"endless --env-file", "the limit is 4 MiB", func(*testing.T) error {
			_, err := specflags.Environment([]string{"/dev/zero"}, nil)
			return err
		}},
		{"endless context", "more than 262144 bytes", func(t *testing.T) error {
			zeros := must(os.Open("/dev/zero"))
			defer zeros.Close()
			_, err := contexts.Read(zeros)
			return err
		}},
		{"header of a backup", "65536", func(*testing.T) error {
			var file bytes.Buffer
			header := &statev1.BackupHeader{ClusterId: large}
			if err := backupfile.Write(&file, header, state.NewStore().Snapshot()); err != nil {
				return err
			}
			_, err := backupfile.Check(&file)
			return err
		}},
		{"loop in --format", "the limit is 32 MiB", format(`{{range 1000000000}}` + strings.Repeat("x", 100) + `{{end}}`)},
		{"variables in --format", "the limit is 32 MiB", format(`{{$a := "x"}}{{range 40}}{{$a = print $a $a}}{{end}}`)},
		{"window of an image's archive", "the limit is 128 MiB", func(t *testing.T) error {
			source := localimage.Open("-", "app", bytes.NewReader(largeWindow))
			defer source.Close()
			_, err := source.Image(t.Context(), nil, func(int64) {})
			return err
		}},
	})
}
