package logdriver_test

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/model/logdriver"
	"github.com/cuemby/warren/test/memorycap"
)

func TestTemplateThatGrowsIsRefused(t *testing.T) {
	steps := []string{
		`print $a $a $a $a`, `printf "%s%s%s%s" $a $a $a $a`, `join (split $a "") $a`, `json (json $a)`, `js $a`,
		`pad $a 4096 4096`, `print . . . . $a`, `printf "%[1]s%[1]s%[1]s" $a`, `printf "%9999999s" $a`,
		`printf "%*s" 1000000 $a`, `printf "%999999v" (split (pad $a 4096 0) "")`,
	}
	info := logdriver.Info{ContainerEnv: []string{"A=" + strings.Repeat("x", 100_000)}}
	for _, step := range steps {
		t.Run(step, func(t *testing.T) {
			memorycap.Run(t, 64<<20, func(t *testing.T) {
				_, err := info.Expand(`{{$a := "x\"x"}}` + strings.Repeat("{{$a = "+step+"}}", 40))
				if err == nil || !strings.Contains(err.Error(), "the limit is 1 MiB") {
					t.Errorf("got %v, want an error that names the limit", err)
				}
			})
		})
	}
}

func TestTemplateWithWidePrintf(t *testing.T) {
	got, err := logdriver.Info{NodeHostname: "n1"}.Expand(`{{printf "%[1]s/%-100[1]s|" .Hostname}}`)
	if want := "n1/n1" + strings.Repeat(" ", 98) + "|"; got != want || err != nil {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}

func TestStoredPatternAboveLimitSelectsLabels(t *testing.T) {
	info := logdriver.Info{
		Config: map[string]string{"labels-regex": strings.Repeat("other|", 1000) + "team"}, ContainerLabels: map[string]string{"team": "a"},
	}
	if got := info.ExtraAttributes(nil); got["team"] != "a" {
		t.Errorf("got %v", got)
	}
}
