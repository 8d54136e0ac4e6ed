// Package manual compares the figures in the manual with the values that the code uses.
//
// A package whose constants the manual mentions has a test TestDocumentationFigures, which calls Says.
package manual

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Says fails the test unless the page docs/PAGE.md contains the text with the given values. In the
// text, each {} stands for one figure with its unit, such as "1,000", "ten seconds", "a minute",
// "32 MiB" or "85 %". The values are numbers: durations, bytes, or fractions for percentages.
func Says(t testing.TB, page, text string, values ...any) {
	t.Helper()
	if err := check(Read(t, "docs/"+page+".md"), text, values); err != nil {
		t.Errorf("docs/%s.md: %v", page, err)
	}
}

// Read returns a file of the repository. The path begins at the folder with go.mod.
func Read(t testing.TB, path string) string {
	t.Helper()
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, missing := os.Stat(filepath.Join(dir, "go.mod")); missing == nil {
			break
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(filepath.Join(dir, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

var words = []string{"a", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"}

var units = map[string]time.Duration{
	"": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "MB": 1e6,
	"ms": time.Millisecond, "s": time.Second, "second": time.Second, "minute": time.Minute,
	"h": time.Hour, "hour": time.Hour, "day": 24 * time.Hour, "year": 365 * 24 * time.Hour,
}

// figure matches a number and its unit.
var figure = `\b(\d+(?:,\d{3})*(?:\.\d+)?|` + strings.Join(words, "|") + `)\b` +
	`(?: (%|(?:[KMG]iB|MB|ms|s|h|seconds?|minutes?|hours?|days?|years?)\b))?`

func check(page, text string, values []any) error {
	if strings.Count(text, "{}") != len(values) {
		return fmt.Errorf("%q needs a {} for each of the values %v", text, values)
	}
	pattern := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(text), `\{\}`, figure))
	err := fmt.Errorf("the text %q is missing", text)
	for _, found := range pattern.FindAllStringSubmatch(strings.Join(strings.Fields(page), " "), -1) {
		same := true
		for i, value := range values {
			want := reflect.ValueOf(value).Convert(reflect.TypeFor[float64]()).Float()
			same = same && math.Abs(parse(found[2*i+1], found[2*i+2])-want) <= want*1e-9
		}
		if same {
			return nil
		}
		err = fmt.Errorf("the page says %q, but the code has %v", found[0], values)
	}
	return err
}

// parse returns the value of a figure.
func parse(number, unit string) float64 {
	value, err := strconv.ParseFloat(strings.ReplaceAll(number, ",", ""), 64)
	if err != nil {
		value = float64(max(1, slices.Index(words, number)))
	}
	if unit == "%" {
		return value / 100
	}
	factor, known := units[unit]
	if !known {
		factor = units[strings.TrimSuffix(unit, "s")]
	}
	return value * float64(factor)
}
