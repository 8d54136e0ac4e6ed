// Package metricstest contains test code for the metrics of both daemons. It checks the names and
// help texts of the metrics, and the generated tables in docs/reference/metrics.md.
package metricstest

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	dto "github.com/prometheus/client_model/go"

	"github.com/cuemby/warren/packaging/document"
)

var update = flag.Bool("update", false, "write the tables of docs/reference/metrics.md")

// Registry contains the methods of prometheus.Registry that the checks use.
type Registry interface {
	prometheus.Gatherer
	prometheus.Collector
}

// Families returns all metric families of a registry by their names.
func Families(t *testing.T, from prometheus.Gatherer) map[string]*dto.MetricFamily {
	t.Helper()
	all, err := from.Gather()
	if err != nil {
		t.Fatal(err)
	}
	families := map[string]*dto.MetricFamily{}
	for _, f := range all {
		families[f.GetName()] = f
	}
	return families
}

// Check checks the metrics in a registry. The test fails if promlint reports a problem, or if a
// described metric has no value: the caller must set each metric before. It also fails if the
// section's table in docs/reference/metrics.md does not list exactly the metrics for which the
// function `own` returns true. With the flag -update, Check writes this table instead of checking
// it.
func Check(t *testing.T, r Registry, section string, own func(name string) bool) {
	t.Helper()
	families := Families(t, r)
	var all []*dto.MetricFamily
	for name, f := range families {
		if strings.HasPrefix(name, "warren_") {
			all = append(all, f)
		}
	}
	slices.SortFunc(all, func(a, b *dto.MetricFamily) int { return strings.Compare(a.GetName(), b.GetName()) })
	complaints, err := promlint.NewWithMetricFamilies(all).Lint()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range complaints {
		t.Errorf("promlint: %s: %s", c.Metric, c.Text)
	}
	for _, name := range Described(r) {
		if families[name] == nil && strings.HasPrefix(name, "warren_") {
			t.Errorf("the metric %s has a description but no value: set a value in the test", name)
		}
	}
	var table strings.Builder
	table.WriteString("| metric | type | labels | |\n| --- | --- | --- | --- |\n")
	for _, f := range all {
		if own(f.GetName()) {
			fmt.Fprintf(&table, "| `%s` | %s | %s | %s |\n", f.GetName(), strings.ToLower(f.GetType().String()), labels(f), f.GetHelp())
		}
	}
	page := Documentation(t)
	want, err := document.Fill(page, section, table.String())
	switch {
	case err != nil:
		t.Fatal(err)
	case page == want:
	case *update:
		if err := os.WriteFile(reference(), []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	default:
		t.Errorf("the tables of %s in docs/reference/metrics.md are stale: run `make generate`. They should be:\n%s", section, table.String())
	}
}

func labels(f *dto.MetricFamily) string {
	var names []string
	for _, l := range f.GetMetric()[0].GetLabel() {
		names = append(names, l.GetName())
	}
	return strings.Join(names, ", ")
}

var fullName = regexp.MustCompile(`fqName: "([^"]+)"`)

// Described returns the names of all metrics that a registry describes, even if they have no value
// yet.
func Described(r prometheus.Collector) []string {
	to := make(chan *prometheus.Desc)
	go func() {
		r.Describe(to)
		close(to)
	}()
	var names []string
	for d := range to {
		names = append(names, fullName.FindStringSubmatch(d.String())[1])
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Documentation returns the text of docs/reference/metrics.md.
func Documentation(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(reference())
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Root returns the repository's folder: the first one above the test's package that has a go.mod.
func Root() string {
	dir := ""
	for range 10 {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			break
		}
		dir = filepath.Join("..", dir)
	}
	return dir
}

func reference() string { return filepath.Join(Root(), "docs", "reference", "metrics.md") }
