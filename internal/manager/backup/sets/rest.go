package sets

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// maxFileBytes limits the files of repositories. Most have at most 24 MiB, but the list of a folder
	// with millions of files must fit into one.
	maxFileBytes = 256 << 20
	maxLockBytes = 4 << 10
	maxLocks     = 256
)

// errForbidden becomes the status 403, after which restic does not repeat the request.
var errForbidden = errors.New("forbidden")

// server serves repositories to one client, as restic's doc/REST_backend.rst describes it.
type server struct {
	*set
	repositories []*warrenv1.RepositoryAccess
	// put is nil if the client may only read. remove is nil except in a prune.
	put    func(ctx context.Context, name string, from io.Reader, size int64) error
	remove func(context.Context, targets.File) error
	// fail ends the whole operation when the target fails. restic would try again for 15 minutes, and
	// then report only a status code.
	fail context.CancelCauseFunc

	mu    sync.Mutex
	locks map[string][]byte // by their paths
}

// ServeHTTP implements http.Handler.
func (h *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch err := h.answer(w, r); {
	case err == nil:
	case errors.Is(err, errForbidden), errors.Is(err, errDamaged):
		w.WriteHeader(http.StatusForbidden)
	case errors.Is(err, targets.ErrMissing):
		w.WriteHeader(http.StatusNotFound)
	default:
		if r.Context().Err() == nil {
			h.fail(err)
		}
		panic(http.ErrAbortHandler) // the answer may have begun
	}
}

func (h *server) answer(w http.ResponseWriter, r *http.Request) error {
	repository, rest, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	kind, id, _ := strings.Cut(rest, "/")
	at := slices.IndexFunc(h.repositories, func(a *warrenv1.RepositoryAccess) bool { return a.GetName() == repository })
	if at < 0 || id != "" && !digestName.MatchString(id) {
		return errForbidden
	}
	file := h.path(repositoriesDir, repository, rest)
	if kind == dataDir && id != "" {
		file = h.path(repositoriesDir, repository, dataDir, id[:2], id)
	}
	// A repository has two keys: one for nodes, and one for the user's passphrase. Serve only the
	// first. With the file of the second, a node could try to guess the passphrase offline.
	key, reads := h.repositories[at].GetKeyId(), r.Method == http.MethodGet || r.Method == http.MethodHead
	switch {
	case reads && (rest == configFile || kind == keysDir && id == key):
		return h.send(w, r, file)
	case reads && kind == keysDir && id == "":
		sendList(w, []targets.File{{Name: key}})
		return nil
	case kind == locksDir:
		return h.lock(w, r, id)
	case kind != dataDir && kind != indexDir && kind != snapshotsDir:
	case reads && id != "":
		return h.send(w, r, file)
	case reads && (kind != dataDir || h.remove != nil): // only a prune needs the long list of packs
		files, err := h.tree.List(r.Context(), h.path(repositoriesDir, repository, kind), kind == dataDir)
		if err == nil {
			sendList(w, slices.DeleteFunc(files, isForeign))
		}
		return err
	case id == "":
	case r.Method == http.MethodPost && h.put != nil && r.ContentLength > maxFileBytes:
		return targets.Finalf("%w", inputlimit.TooLarge("a file of the repository "+repository, maxFileBytes))
	case r.Method == http.MethodPost && h.put != nil && r.ContentLength > 0:
		return h.put(r.Context(), file, verify(r.Body, "sha256:"+id), r.ContentLength)
	case r.Method == http.MethodDelete && h.remove != nil:
		return h.remove(r.Context(), targets.File{Name: file})
	}
	return errForbidden
}

// byteRange matches the ranges that restic asks for.
var byteRange = regexp.MustCompile(`^(?:bytes=(\d{1,12})-(\d{0,12}))?$`)

func (h *server) send(w http.ResponseWriter, r *http.Request, name string) error {
	match := byteRange.FindStringSubmatch(r.Header.Get("Range"))
	if match == nil {
		return errForbidden
	}
	var length int64
	offset, _ := strconv.ParseInt(match[1], 10, 64) // 0 without a range
	if last, err := strconv.ParseInt(match[2], 10, 64); err == nil {
		if length = last + 1 - offset; length <= 0 {
			return errForbidden
		}
	}
	part, err := h.tree.Open(r.Context(), name, offset, length)
	if err != nil {
		return err
	}
	defer part.Close()
	if part.Size >= 0 {
		w.Header().Set("Content-Length", strconv.FormatInt(part.Size, 10))
	}
	if match[0] != "" {
		w.WriteHeader(http.StatusPartialContent)
	}
	buffer := make([]byte, min(max(part.Size, 4<<10), 256<<10))
	_, err = io.CopyBuffer(clientWriter{w}, inputlimit.Reader(part, name, maxFileBytes), buffer)
	return err
}

// clientWriter ends the handler if the client has gone, which is no failure of the target.
type clientWriter struct{ io.Writer }

// Write implements io.Writer.
func (c clientWriter) Write(b []byte) (int, error) {
	if _, err := c.Writer.Write(b); err != nil {
		panic(http.ErrAbortHandler)
	}
	return len(b), nil
}

func sendList(w http.ResponseWriter, files []targets.File) {
	w.Header().Set("Content-Type", "application/vnd.x.restic.rest.v2")
	fmt.Fprint(w, "[")
	separator := ""
	for _, f := range files {
		fmt.Fprintf(w, `%s{"name":%q,"size":%d}`, separator, path.Base(f.Name), f.Size)
		separator = ","
	}
	fmt.Fprint(w, "]")
}

// lock answers the requests about locks. A client sees only its own, which end with the server.
func (h *server) lock(w http.ResponseWriter, r *http.Request, id string) error {
	sent, err := inputlimit.ReadAll(r.Body, "the lock", maxLockBytes)
	if err != nil {
		return errForbidden
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch stored, exists := h.locks[r.URL.Path]; {
	case id == "":
		var files []targets.File
		for name, content := range h.locks {
			if strings.HasPrefix(name, r.URL.Path) {
				files = append(files, targets.File{Name: name, Size: int64(len(content))})
			}
		}
		sendList(w, files)
	case r.Method == http.MethodPost && len(h.locks) >= maxLocks:
		return errForbidden
	case r.Method == http.MethodPost:
		if h.locks == nil {
			h.locks = map[string][]byte{}
		}
		h.locks[r.URL.Path] = sent
	case !exists:
		return targets.ErrMissing
	case r.Method == http.MethodDelete:
		delete(h.locks, r.URL.Path)
	default:
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(stored))
	}
	return nil
}
