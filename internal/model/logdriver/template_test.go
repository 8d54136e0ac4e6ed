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
		`pad $a 4096 4096`, `print . . . . $a`,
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
