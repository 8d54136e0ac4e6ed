package machines

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/output"
)

func TestFolderVerifiesEveryPackage(t *testing.T) {
	const (
		name  = "warrenctl_1.0.0~rc.1_amd64.deb"
		right = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855" // of an empty file
	)
	wrong := strings.Repeat("0", len(right))
	for sums, want := range map[string]string{
		right + "  " + name:                  "",
		"SHA256 (" + name + ") = " + right:   "",
		"SHA256 (" + name + ") = " + wrong:   "is damaged",
		"SHA2-256(" + name + ")= " + wrong:   "is damaged",
		right + "  " + publishedName(name):   "",
		wrong + " *./" + publishedName(name): "is damaged",
		"":                                   "has no digest",
		"<html>404 Not Found</html>":         "has no digest",
	} {
		dir := t.TempDir()
		for file, content := range map[string]string{name: "", "SHA256SUMS": sums} {
			if err := os.WriteFile(filepath.Join(dir, file), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var said strings.Builder
		from, err := OpenSupply(t.Context(), Source{Packages: dir}, "")
		if err == nil {
			err = from.Recall(&Session{Streams: &output.Streams{Err: output.Stream{Writer: &said}}}, nil, "")
		}
		if err != nil {
			said.WriteString(err.Error())
		}
		if got := said.String(); (err != nil) != (want == "is damaged") || (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%q: got %q with the error %v, want %q", sums, got, err, want)
		}
	}
}
