package rights_test

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/cuemby/warren/internal/trust/pki"
	"github.com/cuemby/warren/internal/trust/tokens"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/identityprovider"
	"github.com/cuemby/warren/test/simcluster"
)

const (
	host = "ops.example.com"
	// secretValue is the value of all secrets. No answer may contain it.
	secretValue = "the-value-of-a-secret"
)

// caller is somebody who sends requests.
type caller struct {
	name string
	rank string
	// only, if set, is the only way on which the caller has its rank.
	only     way
	client   *http.Client
	task     string // the id of the task for which an agent passes the requests on
	readOnly bool   // the task's socket
	password string // for images
}

func (c *caller) rankOn(w way) string {
	browser := w == dashboard || w == webSocket
	switch {
	case c.only == w, c.only == dashboard && browser:
		return c.rank
	case c.task != "", browser && (c.only != "" || c.rank == "node" || c.rank == "anonymous"):
		return noRank
	case c.only != "":
		return "anonymous"
	}
	return c.rank
}

// world is the cluster of testdata/cluster.txt, with its callers.
type world struct {
	*testing.T
	cluster  *simcluster.Cluster
	callers  []*caller // those with the fewest rights first
	admin    *caller
	issuer   string
	requests int
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newWorld(t *testing.T) *world {
	c := simcluster.Start(t, "m1", "m2")
	w := &world{T: t, cluster: c}
	user := func(name string, role warrenv1.Role, stacks ...string) (*caller, *pki.Credentials) {
		credentials := must(c.NewUser(t.Context(), name, role, stacks...))
		return &caller{name: name, rank: name, client: c.HTTPS(t, credentials)}, credentials
	}
	deployer, certificate := user("deployer", warrenv1.Role_ROLE_STACK_DEPLOYER, "shop")
	shop, _ := user("shop", warrenv1.Role_ROLE_STACK_OPERATOR, "shop")
	bank, _ := user("bank", warrenv1.Role_ROLE_STACK_OPERATOR, "bank")
	viewer, _ := user("viewer", warrenv1.Role_ROLE_VIEWER)
	operator, _ := user("operator", warrenv1.Role_ROLE_OPERATOR)
	w.admin, _ = user("admin", warrenv1.Role_ROLE_ADMIN)
	removed, _ := user("removed", warrenv1.Role_ROLE_ADMIN)
	removed.rank = noRank
	signIn := w.startSignIn()
	person := signIn("admin")

	authors := map[string]*caller{"admin": w.admin, "operator": operator, "shop": shop, "bank": bank, "person": person}
	for _, r := range readRows(t, "testdata/cluster.txt") {
		for name := range strings.FieldsSeq(r.who) {
			author := authors[name]
			if got := w.send(author, cmp.Or(author.only, waysOf(r.request)[0]), r.request, name, ""); got.status >= http.StatusBadRequest {
				t.Fatalf("testdata/cluster.txt:%d: %d %s", r.line, got.status, got.text)
			}
		}
	}

	anonymous, node := c.HTTPS(t, nil), c.HTTPS(t, c.Node("m1").Credentials())
	task := func(service, rank string) *caller {
		readOnly := rank == "read" || rank == "viewer"
		return &caller{name: "task of " + service, rank: rank, only: docker, client: node, task: w.taskOf(service), readOnly: readOnly}
	}
	password := must(tokens.NewImageToken(certificate, time.Now().Add(time.Hour)))
	w.callers = []*caller{
		{name: "anonymous", rank: "anonymous", client: anonymous}, removed, {name: "node", rank: "node", client: node},
		task("no-socket", noRank), task("socket-node", noRank), task("by-person", noRank),
		deployer, {name: "deployer's password", rank: "deployer", only: registry, client: anonymous, password: password},
		shop, task("shop_socket", "shop"),
		task("socket-read", "read"), task("socket-mounted", "read"),
		viewer, signIn("viewer"), task("socket-read-all", "viewer"),
		operator, signIn("operator"), task("socket-write", "operator"),
		w.admin, person,
	}
	return w
}

// startSignIn starts an identity provider, and reserves host access for admins. The returned function
// signs in a person with the given role. Each person is named root at the provider, so that the tests
// show whether this name gives them the rights of the user root.
func (w *world) startSignIn() func(role string) *caller {
	server := httptest.NewUnstartedServer(nil)
	w.issuer = "http://" + server.Listener.Addr().String()
	provider := must(identityprovider.New(w.issuer))
	server.Config.Handler = provider
	server.Start()
	w.Cleanup(server.Close)

	settings := w.cluster.Client.Cluster
	spec := must(settings.GetCluster(w.Context(), &warrenv1.GetClusterRequest{})).GetCluster().GetSpec()
	spec.ReserveHostAccess = true
	spec.Dashboard = &warrenv1.DashboardSettings{Host: host, Issuer: w.issuer, ClientId: identityprovider.ClientID, Roles: map[string]warrenv1.Role{
		"viewer": warrenv1.Role_ROLE_VIEWER, "operator": warrenv1.Role_ROLE_OPERATOR, "admin": warrenv1.Role_ROLE_ADMIN,
	}}
	must(settings.UpdateCluster(w.Context(), &warrenv1.UpdateClusterRequest{Spec: spec, OidcClientSecret: []byte(identityprovider.ClientSecret)}))
	return func(role string) *caller {
		provider.Set("root", role)
		browser := w.cluster.HTTPS(w, nil)
		browser.Jar = must(cookiejar.New(nil))
		res, err := browser.Get("https://" + host)
		if err != nil || res.Body.Close() != nil || res.StatusCode != http.StatusOK {
			w.Fatalf("sign in as %s: %v, %v", role, res, err)
		}
		return &caller{name: role + " who has signed in", rank: role, only: dashboard, client: browser}
	}
}

// taskOf waits until the task of a service runs, and returns its id.
func (w *world) taskOf(service string) string {
	if err := w.cluster.Await(w.Context(), service, 1); err != nil {
		w.Fatal(err)
	}
	tasks := must(w.cluster.Client.Tasks.ListTasks(w.Context(), &warrenv1.ListTasksRequest{Service: service, RunningOnly: true}))
	return tasks.GetTasks()[0].GetTask().GetMeta().GetId()
}

var (
	variable = regexp.MustCompile(`\$([a-z]+)(?:\(([^)]*)\))?`)
	encoded  = regexp.MustCompile(`<<.*?>>`)
)

func encode(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

// fill replaces the variables that testdata/table.txt describes.
func (w *world) fill(text, stack string) string {
	w.requests++
	text = variable.ReplaceAllStringFunc(strings.ReplaceAll(text, "$stack", stack), func(found string) string {
		var object struct {
			ID      string
			Version struct{ Index uint64 }
			Status  struct{ ContainerStatus struct{ ContainerID string } }
		}
		ask := func(request string) {
			if got := w.send(w.admin, docker, request, stack, "}"); json.Unmarshal([]byte(got.text), &object) != nil || object.ID == "" {
				w.Fatalf("%s: %d %s", request, got.status, got.text)
			}
		}
		switch parts := variable.FindStringSubmatch(found); parts[1] {
		case "n":
			return strconv.Itoa(w.requests)
		case "secret":
			return secretValue
		case "server":
			return w.issuer
		case "digest":
			return digest.FromString(parts[2]).String()
		case "image":
			return must(w.cluster.Client.Images.GetImage(w.Context(), &warrenv1.GetImageRequest{Name: parts[2]})).GetEntry().GetImage().GetDigest()
		case "task":
			return w.taskOf(parts[2])
		case "container":
			ask("GET /tasks/" + w.taskOf(parts[2]))
			return object.Status.ContainerStatus.ContainerID
		case "version":
			ask("GET " + parts[2])
			return strconv.FormatUint(object.Version.Index, 10)
		case "exec":
			ask(`POST /containers/$container(` + parts[2] + `)/exec {"Cmd": ["echo", "hello"], "AttachStdout": true}`)
			return object.ID
		}
		panic("there is no variable " + found)
	})
	return encoded.ReplaceAllStringFunc(text, func(found string) string { return encode(found[2 : len(found)-2]) })
}
