package compose_test

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/input/compose"
)

func TestMergedComposeFileKeepsVariables(t *testing.T) {
	dir := t.TempDir()
	text, err := compose.Merge(t.Context(), compose.Options{Dir: dir, Files: []string{"-"}, Stdin: strings.NewReader(
		"x-app: &app {image: 'app:${TAG:?no tag}'}\nservices:\n  web:\n    <<: *app\n    ports: ['${PORT}:80']\n    environment:\n      PRICE: $$5\n      SINCE: 2024-1-2\n")})
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{"image: app:${TAG:?no tag}", "${PORT}", "PRICE: $$5", "2024-1-2"} {
		if !strings.Contains(string(text), part) {
			t.Errorf("%q is missing in\n%s", part, text)
		}
	}
	if _, err := compose.Merge(t.Context(), compose.Options{Dir: dir}); err == nil || !strings.Contains(err.Error(), "compose.yaml: the file does not exist") {
		t.Errorf("without a file, the error is %v", err)
	}
}

func TestMergeOfComposeFileWithWrongType(t *testing.T) {
	o := compose.Options{Dir: t.TempDir(), Files: []string{"-"}, Stdin: strings.NewReader("services: {web: {image: app, networks: [1]}}\n")}
	if _, err := compose.Merge(t.Context(), o); err == nil || !strings.Contains(err.Error(), "wrong type") {
		t.Errorf("got %v, want an error about a wrong type", err)
	}
}
