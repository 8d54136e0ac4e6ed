package metrics_test

import (
	"os"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/daemon/metrics/metricstest"
)

// TestMetricsOfReleasesStillExist checks that every metric of the released versions still exists.
// It reads the documentation, which the tests of both daemons compare with their metrics.
func TestMetricsOfReleasesStillExist(t *testing.T) {
	text, err := os.ReadFile("testdata/released-metrics.txt")
	if err != nil {
		t.Fatal(err)
	}
	exists := map[string]bool{}
	for _, row := range documented.FindAllStringSubmatch(metricstest.Documentation(t), -1) {
		exists[row[1]] = true
	}
	for name := range strings.FieldsSeq(string(text)) {
		if !exists[name] {
			t.Errorf("the metric %s is missing", name)
		}
	}
}
