package gitsource

import (
	"bytes"
	"encoding/json"
	"net/http/cgi"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
)

func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", "export GIT_CONFIG_GLOBAL=/dev/null LC_ALL=C; "+script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}

// fetchFrom commits the files that a script creates, and fetches a folder from a real Git server.
func fetchFrom(t *testing.T, script, folder string) (fetched Fetched, archive []byte) {
	t.Helper()
	dir := t.TempDir()
	git := shell(t, dir, script+"; git add -A; git -c user.name=Developer -c user.email=d@example.com commit -qm Start; command -v git")
	server := httptest.NewServer(&cgi.Handler{
		Path: strings.TrimSpace(git), Args: []string{"http-backend"}, Env: []string{"GIT_PROJECT_ROOT=" + dir, "GIT_HTTP_EXPORT_ALL=1"},
	})
	defer server.Close()
	remote := Remote{URL: server.URL + "/.git"}
	head, err := remote.Head(t.Context(), "")
	var out bytes.Buffer
	if err == nil {
		err = Fetch(t.Context(), FetchRequest{Remote: remote, Head: head, Paths: []string{folder}}, t.TempDir(), "false", &out)
	}
	line, archive, _ := bytes.Cut(out.Bytes(), []byte("\n"))
	if err != nil || json.Unmarshal(line, &fetched) != nil || fetched.Commit.GetId() != head.Commit {
		t.Fatalf("got %v, %s", err, line)
	}
	return fetched, archive
}

func TestFetchOneFolder(t *testing.T) {
	const files = `; mkdir -p 'a[b]/sub' ab; echo x | tee top ab/other 'a[b]/sub/run' >'a[b]/plain'; chmod +x 'a[b]/sub/run'
		ln -s /etc 'a[b]/link'; echo version https://git-lfs.github.com/spec/v1 >'a[b]/logo'; echo '* filter=lfs' >.gitattributes`
	for _, server := range []string{"", "; git config uploadpack.allowFilter true", " --object-format=sha256"} {
		fetched, archive := fetchFrom(t, "git init -q -b trunk"+server+files, "a[b]")
		dir := t.TempDir()
		lacking, err := Unpack(bytes.NewReader(archive), fetched.Entries, dir)
		if err != nil || !strings.Contains(lacking["a[b]/logo"], "Git LFS") || fetched.Commit.GetAuthor() != "Developer" {
			t.Fatalf("%s: got %v, %v, %v", server, fetched, lacking, err)
		}
		got := shell(t, dir, `find . ! -type d -printf '%P %.4M\n' | sort`)
		if got != "a[b]/link lrwx\na[b]/plain -rw-\na[b]/sub/run -rwx\n" {
			t.Errorf("%s: got\n%s", server, got)
		}
		if _, err := Unpack(bytes.NewReader(archive[:512]), fetched.Entries, t.TempDir()); err == nil {
			t.Error("an archive that ends after its first entry is accepted")
		}
	}
}

func TestFetchRefusesLinkAsFolder(t *testing.T) {
	if fetched, _ := fetchFrom(t, "git init -q -b main; ln -s /etc deploy", "deploy"); !fetched.Refused {
		t.Errorf("got %v", fetched)
	}
}
