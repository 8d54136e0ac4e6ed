package registryapi

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/opencontainers/go-digest"

	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/inprocess"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	"github.com/cuemby/warren/internal/trust/tokens"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Options configures a Handler. All fields are required unless their comments say otherwise.
type Options struct {
	// API answers the calls of Warren's API. It finds the caller in the request's context.
	API http.Handler
	// Credentials verify the tokens of callers without a client certificate. They may be nil.
	Credentials *pki.Holder
	Logger      *slog.Logger
}

// Handler answers the requests that registries answer.
type Handler struct {
	images      warrenv1connect.ImageServiceClient
	credentials *pki.Holder
}

// New returns a Handler.
func New(o Options) *Handler {
	c := rpc.NewClient(&http.Client{Transport: inprocess.Transport{Handler: o.API, Logger: o.Logger}}, "http://manager", rpc.Uncompressed)
	return &Handler{images: warrenv1connect.NewImageServiceClient(c), credentials: o.Credentials}
}

// Serves reports whether a request belongs to the protocol of registries.
func Serves(r *http.Request) bool { return strings.HasPrefix(r.URL.Path, "/v2/") }

// With returns a handler that answers the requests of the protocol, and passes all others to o.API.
func With(o Options) http.Handler {
	h := New(o)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if Serves(r) {
			h.ServeHTTP(w, r)
		} else {
			o.API.ServeHTTP(w, r)
		}
	})
}

// target is what a request is about.
type target struct {
	// repository is the name of the image without its tag, and path is the same as the client has
	// written it. namespace is the registry of the image, if the client has named it.
	repository, path, namespace string
	kind                        string // manifests, blobs …
	// reference is a tag, a digest, or the id of an upload.
	reference string
}

// paths matches the paths of all requests about a repository.
var paths = regexp.MustCompile(`^/v2/(.+)/(blobs/uploads|blobs|manifests|tags|referrers)/([^/]*)$`)

// parse returns the target of a request. The parameter `ns` names the registry of the image: containerd
// adds it when it uses this manager as a mirror. Without it, an image without a registry belongs to
// Docker Hub, as everywhere in Warren, because a Compose file then names the image in the same way.
func parse(r *http.Request) (target, bool) {
	found := paths.FindStringSubmatch(strings.TrimSuffix(r.URL.Path, "/"))
	if found == nil {
		found = paths.FindStringSubmatch(r.URL.Path)
	}
	if found == nil {
		return target{}, false
	}
	t := target{repository: found[1], path: found[1], namespace: r.URL.Query().Get("ns"), kind: found[2], reference: found[3]}
	if t.kind == "blobs" && t.reference == "uploads" {
		t.kind, t.reference = "blobs/uploads", ""
	}
	if t.namespace != "" {
		t.repository = t.namespace + "/" + t.repository
	}
	return t, true
}

// location returns the path of another request about the same repository.
func (t target) location(kind, reference string) string {
	to := url.URL{Path: "/v2/" + t.path + "/" + kind + "/" + reference}
	if t.namespace != "" {
		to.RawQuery = url.Values{"ns": {t.namespace}}.Encode()
	}
	return to.String()
}

// ServeHTTP implements http.Handler. The numbers in the comments are those of the table "Endpoints" of the
// specification.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")
	who, err := h.identify(r)
	if err != nil {
		fail(w, err)
		return
	}
	r = r.WithContext(caller.With(r.Context(), who))
	read := r.Method == http.MethodGet || r.Method == http.MethodHead
	t, known := parse(r)
	switch {
	case r.URL.Path == "/v2/" && read: // end-1
		err = h.checkLogin(w, r)
	case r.URL.Path == "/v2/_catalog" && r.Method == http.MethodGet: // not in the specification, but in Docker's registry
		err = h.catalog(w, r)
	case !known:
		err = problem(http.StatusNotFound, codeNameInvalid, "no such path: %s", r.URL.Path)
	case t.kind == "blobs" && read: // end-2
		err = h.getBlob(w, r, t)
	case t.kind == "manifests" && read: // end-3
		err = h.getManifest(w, r, t)
	case t.kind == "blobs/uploads" && t.reference == "" && r.Method == http.MethodPost: // end-4a, 4b, 11
		err = h.startUpload(w, r, t)
	case t.kind == "blobs/uploads" && r.Method == http.MethodPatch: // end-5
		err = h.upload(w, r, t, "")
	case t.kind == "blobs/uploads" && r.Method == http.MethodPut: // end-6
		err = h.completeUpload(w, r, t)
	case t.kind == "blobs/uploads" && r.Method == http.MethodGet: // end-13
		err = h.getUpload(w, r, t)
	case t.kind == "blobs/uploads" && r.Method == http.MethodDelete: // end-14
		err = h.cancelUpload(w, r, t)
	case t.kind == "manifests" && r.Method == http.MethodPut: // end-7
		err = h.putManifest(w, r, t)
	case t.kind == "tags" && t.reference == "list" && r.Method == http.MethodGet: // end-8a, 8b
		err = h.listTags(w, r, t)
	case t.kind == "manifests" && r.Method == http.MethodDelete: // end-9
		err = h.deleteManifest(w, r, t)
	case t.kind == "referrers": // end-12: clients then use tags, see "Unavailable Referrers API"
		err = problem(http.StatusNotFound, codeUnsupported, "the list of referrers is not supported")
	default:
		err = problem(http.StatusMethodNotAllowed, codeUnsupported, "%s is not supported here", r.Method)
	}
	if err != nil && r.Context().Err() == nil {
		fail(w, err)
	}
}

// checkLogin answers the request of `docker login`. Only a call finds out whether the user still exists.
func (h *Handler) checkLogin(w http.ResponseWriter, r *http.Request) error {
	if _, err := h.images.ListImages(r.Context(), &warrenv1.ListImagesRequest{PageSize: 1}); connect.CodeOf(err) == connect.CodeUnauthenticated {
		return explain(err, codeNameUnknown, codeNameInvalid)
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write([]byte("{}")) // the client has gone
	return nil
}

// identify returns the caller of a request: the owner of the client certificate, or of the token that serves
// as a password.
func (h *Handler) identify(r *http.Request) (caller.Caller, error) {
	who := caller.From(r.Context())
	if who.Role != warrenv1.Role_ROLE_ANONYMOUS {
		return who, nil
	}
	why := who.Refused
	if name, password, given := r.BasicAuth(); given && h.credentials != nil {
		mine := h.credentials.Get()
		user, err := tokens.CheckImageToken(mine, password, time.Now())
		if err == nil && user.Name == name {
			return caller.Caller{
				Role: user.Role, Name: name, Key: pki.KeyDigest(user.Certificate), Issuer: mine.Issuer(user.Certificate), Expires: user.Expires, Addr: who.Addr, Via: who.Via,
			}, nil
		}
		if why = err; err == nil {
			why = fmt.Errorf("the token belongs to %s, and not to %s", user.Name, name)
		}
	}
	const remedy = "log in with `docker login`: `warrenctl image token` prints the password"
	if why != nil {
		return who, problem(http.StatusUnauthorized, codeUnauthorized, "%v: %s", why, remedy)
	}
	return who, problem(http.StatusUnauthorized, codeUnauthorized, "%s", remedy)
}

// The codes of errors, from the table "Error Codes" of the specification.
const (
	codeBlobUnknown   = "BLOB_UNKNOWN"
	codeUploadInvalid = "BLOB_UPLOAD_INVALID"
	codeUploadUnknown = "BLOB_UPLOAD_UNKNOWN"
	codeDigestInvalid = "DIGEST_INVALID"
	codeIncomplete    = "MANIFEST_BLOB_UNKNOWN"
	codeManifest      = "MANIFEST_INVALID"
	codeNoManifest    = "MANIFEST_UNKNOWN"
	codeNameInvalid   = "NAME_INVALID"
	codeNameUnknown   = "NAME_UNKNOWN"
	codeUnauthorized  = "UNAUTHORIZED"
	codeDenied        = "DENIED"
	codeUnsupported   = "UNSUPPORTED"
	codeUnavailable   = "UNAVAILABLE" // not in the table; Docker's registry uses it
)

// failure is an error with its code, and the status of its response.
type failure struct {
	status int
	code   string
	text   string
}

// Error implements error.
func (f *failure) Error() string { return f.text }

func problem(status int, code, format string, args ...any) error {
	return &failure{status, code, fmt.Sprintf(format, args...)}
}

// explain converts the error of a call. The codes `missing` and `wrong` are those for an object that does
// not exist, and for a wrong request.
func explain(err error, missing, wrong string) error {
	called := new(connect.Error)
	if err == nil || !errors.As(err, &called) {
		return err
	}
	status, code := http.StatusInternalServerError, "UNKNOWN"
	switch called.Code() {
	case connect.CodeNotFound:
		status, code = http.StatusNotFound, missing
	case connect.CodeInvalidArgument:
		status, code = http.StatusBadRequest, wrong
	case connect.CodeFailedPrecondition:
		status, code = http.StatusBadRequest, codeUnsupported
	case connect.CodeAborted:
		status, code = http.StatusRequestedRangeNotSatisfiable, codeUploadInvalid
	case connect.CodePermissionDenied, connect.CodeResourceExhausted: // with 429, clients would try again
		status, code = http.StatusForbidden, codeDenied
	case connect.CodeUnauthenticated:
		status, code = http.StatusUnauthorized, codeUnauthorized
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded:
		status, code = http.StatusServiceUnavailable, codeUnavailable
	}
	return problem(status, code, "%s", called.Message())
}

// fail sends an error in the format of the section "Error Codes".
func fail(w http.ResponseWriter, err error) {
	told := new(failure)
	if !errors.As(err, &told) {
		told = &failure{http.StatusInternalServerError, "UNKNOWN", err.Error()}
	}
	if told.status == http.StatusUnauthorized {
		w.Header().Set("Www-Authenticate", `Basic realm="Warren"`)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(told.status)
	_ = json.NewEncoder(w).Encode(map[string]any{"errors": []map[string]string{{"code": told.code, "message": told.text}}})
}

func isDigest(text string) bool {
	_, err := digest.Parse(text)
	return err == nil
}
