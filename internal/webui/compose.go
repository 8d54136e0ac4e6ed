package webui

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/composefile"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// composePath is below apiPath, so that only people who have signed in can use it.
	composePath = "/compose"
	// maxSpecBytes limits the specs that the page converts in one request.
	maxSpecBytes = 1 << 20
)

// serveCompose answers with a Compose file, or with the diff of two files. The page has read the
// specs from the API, so the answer contains nothing that the user may not see.
func serveCompose(w http.ResponseWriter, r *http.Request) {
	var text []byte
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxSpecBytes))
	if err == nil {
		text, err = convert(r.URL.Query(), body)
	}
	if err != nil {
		http.Error(w, "The settings cannot be shown as a Compose file: "+err.Error(), http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = w.Write(text) // the page may be closed
}

// convert expects a StackSpec or, with the parameter `diff`, a list of two deploys.
func convert(query url.Values, body []byte) ([]byte, error) {
	if !query.Has("diff") {
		var spec warrenv1.StackSpec
		if err := proto.Unmarshal(body, &spec); err != nil {
			return nil, err
		}
		return composefile.Export(query.Get("stack"), &spec)
	}
	var list warrenv1.ListStackDeploysResponse
	if err := proto.Unmarshal(body, &list); err != nil || len(list.GetDeploys()) != 2 {
		return nil, errors.New("a diff needs two deploys")
	}
	lines, err := composefile.Diff(query.Get("stack"), list.GetDeploys()[0].GetSpec(), list.GetDeploys()[1].GetSpec())
	return []byte(strings.Join(lines, "\n")), err
}
