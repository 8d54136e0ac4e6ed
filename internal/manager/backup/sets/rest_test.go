package sets

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestNodeOnlyReadsAndAdds(t *testing.T) {
	w := newFixture(t, "a", schedule("x", t.TempDir())).begin()
	defer w.Close()
	id, other := strings.TrimPrefix(digestOf([]byte("pack")), "sha256:"), strings.Repeat("0", 64)
	for _, name := range []string{"db/config", "db/keys/" + id, "db/keys/" + other, "other/config"} {
		writeFile(w.location()+"/repositories/"+name, "text")
	}
	access, fail := []*warrenv1.RepositoryAccess{{Name: "db", KeyId: id}}, func(err error) { t.Error(err) }
	adding := &server{set: w.set, repositories: access, fail: fail, put: w.put}
	reading := &server{set: w.set, repositories: access, fail: fail}
	for _, c := range []struct {
		h             *server
		request, want string
	}{
		{reading, "POST /db/data/ID pack", "403"},
		{adding, "GET /db/data/ID", "404"},
		{adding, "POST /db/data/ID pack", "200"},
		{adding, "POST /db/data/ID junk", "403"},
		{adding, "DELETE /db/data/ID", "403"},
		{reading, "GET /db/data/ID", "200 pack"},
		{reading, "GET /db/data/ID bytes=1-2", "206 ac"},
		{reading, "GET /db/data/ID bytes=2-1", "403"},
		{adding, "GET /db/data/", "403"},
		{adding, "DELETE /db/snapshots/ID", "403"},
		{adding, "DELETE /db/", "403"},
		{adding, "POST /db/config pack", "403"},
		{adding, "POST /db/keys/ID pack", "403"},
		{adding, "GET /db/keys/", `200 [{"name":"ID","size":0}]`},
		{adding, "GET /db/keys/" + other, "403"},
		{adding, "GET /other/config", "403"},
		{adding, "GET /db/../other/config", "403"},
		{adding, "GET /db/index/../../../key.age", "403"},
		{adding, "POST /db/locks/ID " + strings.Repeat("x", maxLockBytes+1), "403"},
		{adding, "POST /db/locks/ID pack", "200"},
		{reading, "DELETE /db/locks/ID", "404"},
		{adding, "GET /db/locks/", `200 [{"name":"ID","size":4}]`},
		{adding, "DELETE /db/locks/ID", "200"},
		{adding, "GET /db/locks/", "200 []"},
	} {
		words := append(strings.Fields(strings.ReplaceAll(c.request, "ID", id)), "")
		r, answer := httptest.NewRequest(words[0], words[1], strings.NewReader(words[2])), httptest.NewRecorder()
		r.Header.Set("Range", words[2])
		c.h.ServeHTTP(answer, r)
		if got := strings.TrimSpace(fmt.Sprint(answer.Code, " ", strings.ReplaceAll(answer.Body.String(), id, "ID"))); got != c.want {
			t.Errorf("%.50s: got %s, want %s", c.request, got, c.want)
		}
	}
}

func TestSessionKeepsResultsButNotAllProgress(t *testing.T) {
	n := newNode(t)
	s := serve(t.Context(), n, &server{})
	defer s.Close()
	for range 10 * maxReports {
		must(0, n.report(&warrenv1.BackupReport{DoneBytes: 1}))
	}
	n.report(&warrenv1.BackupReport{Final: true})
	n.Close()
	if must(s.Receive(t.Context())).GetDoneBytes() != 1 || !must(s.Receive(t.Context())).GetFinal() {
		t.Error("a report is missing")
	}
	_, err := s.Receive(t.Context())
	wantError(t, err, relay.ErrLost.Error())
}

func FuzzFindEntry(f *testing.F) {
	f.Add(`{"nodes":[{"name":"a\\\"","type":"dir","mode":2147484141}]}`, `a"`)
	f.Fuzz(func(t *testing.T, list, name string) {
		if h, _ := findEntry(strings.NewReader(list), name); h != nil && h.Name != name && h.Name != name+"/" {
			t.Errorf("found %q", h.Name)
		}
	})
}
