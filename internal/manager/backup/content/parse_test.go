package content

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/model/specs"
)

func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"spec": {}}`))
	f.Add([]byte(`{"spec": {"services": [{"name": "db", "global": {}}]}}`))
	f.Add([]byte(`{"spec": {}, "values": [{"secret": "files/a", "value": "AA=="}], "revisions": {"db": {"imageDigest": "x"}}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		c, _ := Parse(text, "shop")
		for _, program := range specs.StackTemplates(c.GetSpec()) {
			if program.GetTask().GetContainer() == nil {
				t.Errorf("accepted a program without a container: %v", program)
			}
		}
	})
}

func TestParseErrorQuotesNoValue(t *testing.T) {
	_, err := Parse([]byte(`{"spec": {}, "values": [{"value": "hunter2!"}]}`), "shop")
	if err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v", err)
	}
}
