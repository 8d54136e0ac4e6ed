package webui

import (
	"io"
	"net/http"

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

// serveCompose converts the StackSpec in the request's body to a Compose file. The page has read the
// spec from the API, so the answer contains nothing that the user may not see.
func serveCompose(w http.ResponseWriter, r *http.Request) {
	var spec warrenv1.StackSpec
	var text []byte
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxSpecBytes))
	if err == nil {
		err = proto.Unmarshal(body, &spec)
	}
	if err == nil {
		text, err = composefile.Export(r.URL.Query().Get("stack"), &spec)
	}
	if err != nil {
		http.Error(w, "The settings cannot be shown as a Compose file: "+err.Error(), http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = w.Write(text) // the page may be closed
}
