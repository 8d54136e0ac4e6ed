package dockerapi_test

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/images/localimage"
	"github.com/cuemby/warren/internal/ctl/input/compose"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/simcluster"
)

// dockerCommand returns a function that prepares a command of the newest `docker` for a socket.
func dockerCommand(t *testing.T, socket string) func(args ...string) *exec.Cmd {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root: the test downloads Docker's command line to a shared cache")
	}
	programs, err := image.DockerCommands(t.Context(), "../../../../test/image/dockercli.sh")
	if err != nil {
		t.Fatal(err)
	}
	return func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), programs[len(programs)-1], args...)
		cmd.Env = []string{"DOCKER_HOST=unix://" + socket, "HOME=" + t.TempDir()}
		return cmd
	}
}

// deployerSocket returns a socket for Docker's API with the rights of a deployer of the stack shop.
func deployerSocket(t *testing.T, c *simcluster.Cluster) string {
	t.Helper()
	credentials, err := c.NewUser(t.Context(), "ci", warrenv1.Role_ROLE_STACK_DEPLOYER, "shop")
	if err != nil {
		t.Fatal(err)
	}
	socket := c.DockerSocket() + ".ci"
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: c.Addr()})
	proxy.Transport = c.HTTPS(t, credentials).Transport
	server := &http.Server{Handler: proxy}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return socket
}

// Only an admin may change the service exporter, because of its bind mount.
const alternatingFile = `
version: "3.8"
services:
  web:
    image: %[1]s
    ports: ["8081:80"]
    environment: {B: b, A: a}
    networks: {back: {aliases: [front]}, default: {}}
    secrets: [other, key]
    cap_drop: [net_raw, CHOWN]
    extra_hosts: ["z:192.0.2.1", "a:192.0.2.2"]
    configs: [{source: settings, target: /etc/settings}]
    volumes: [data:/data]
    healthcheck: {test: "true", interval: 1s}
    init: false
    deploy: {resources: {limits: {memory: 64M}}, update_config: {order: stop-first}}
  exporter:
    image: %[1]s
    volumes: ["/proc:/host/proc:ro"]
    deploy: {mode: global}
networks: {back: {}}
volumes: {data: {}}
secrets: {key: {file: ./key}, other: {file: ./key}}
configs: {settings: {file: ./key}}
`

func TestAlternatingDeploysOfUnchangedFileRestartNothing(t *testing.T) {
	for _, first := range []string{"warrenctl", "docker"} {
		t.Run(first, func(t *testing.T) { testAlternatingDeploys(t, first) })
	}
}

// testAlternatingDeploys lets an admin create the stack with the command `first`.
func testAlternatingDeploys(t *testing.T, first string) {
	c := simcluster.Start(t, "n1")
	docker := dockerCommand(t, deployerSocket(t, c))
	var requests atomic.Int32
	images := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		images.ServeHTTP(w, r)
	}))
	defer server.Close()
	host := strings.TrimPrefix(server.URL, "http://")
	tag, dir := host+"/app:1", t.TempDir()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	push := func() string {
		content, _ := random.Image(10, 1)
		ref, _ := name.NewTag(tag)
		check(nil, remote.Write(ref, content))
		digest, _ := content.Digest()
		return tag + "@" + digest.String()
	}
	pinned, file := push(), filepath.Join(dir, "compose.yaml")
	check(nil, os.WriteFile(file, fmt.Appendf(nil, alternatingFile, tag), 0o600))
	check(nil, os.WriteFile(filepath.Join(dir, "key"), []byte("secret"), 0o600))
	deployAsAdmin := func() { // as warrenctl does
		stack, err := compose.Load(t.Context(), compose.Options{Name: "shop", Files: []string{file}, Dir: dir})
		check(nil, err)
		for _, s := range stack.Spec.GetServices() {
			s.Task.Container.Image = pinned
		}
		check(c.Client.Stacks.DeployStack(t.Context(), &warrenv1.DeployStackRequest{
			Name: "shop", Spec: stack.Spec, SecretValues: stack.SecretValues, AllowWaiting: true,
		}))
	}
	service := func(name string) *warrenv1.Service {
		res, err := c.Client.Services.GetService(t.Context(), &warrenv1.GetServiceRequest{Ref: name})
		check(res, err)
		return res.GetEntry().GetService()
	}
	alternate := func(warns bool) {
		t.Helper()
		out, err := docker("stack", "deploy", "-c", file, "shop").CombinedOutput()
		if err != nil || strings.Contains(string(out), "the tasks keep their image") != warns {
			t.Errorf("got %v:\n%s", err, out)
		}
		between := service("shop_web")
		deployAsAdmin()
		if web := service("shop_web"); between.GetRevision() != 1 || web.GetRevision() != 1 {
			t.Fatalf("tasks were replaced: docker has deployed\n%v\nand warrenctl\n%v", between.GetSpec(), web.GetSpec())
		}
	}
	if first == "docker" {
		check(dockerCommand(t, c.DockerSocket())("stack", "deploy", "-c", file, "shop").Output())
	} else {
		deployAsAdmin()
	}
	check(nil, c.Await(t.Context(), "shop_web", 1))

	// The deployer cannot make the managers connect to an address of its choice.
	before := requests.Load()
	if alternate(true); requests.Load() != before {
		t.Error("the managers have asked a registry for which the cluster has no login")
	}

	login, _ := proto.Marshal(&warrenv1.RegistryLogin{Username: "ann", Password: "pass"})
	check(c.Client.Secrets.CreateSecret(t.Context(), &warrenv1.CreateSecretRequest{
		Spec: &warrenv1.SecretSpec{Kind: warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN, Name: host}, Value: login,
	}))
	alternate(false)

	// The tag moves. The deployer may update only web.
	moved := push()
	check(nil, os.WriteFile(file, fmt.Appendf(nil, `{version: "3.8", services: {web: {image: %q}}}`, tag), 0o600))
	out, err := docker("stack", "deploy", "-c", file, "shop").CombinedOutput()
	if got := service("shop_web").GetSpec().GetTask().GetContainer().GetImage(); err != nil || got != moved {
		t.Errorf("got image %s, want %s: %v\n%s", got, moved, err, out)
	}
}

// The refusals of `docker push` and `docker load` lead to `warrenctl image push`, in the same shell.
func TestImagePushNoticesDockerConnectedToCluster(t *testing.T) {
	c := simcluster.Start(t)
	docker := dockerCommand(t, c.DockerSocket())()
	t.Setenv("PATH", filepath.Dir(docker.Path))
	t.Setenv("DOCKER_HOST", "unix://"+c.DockerSocket())
	if _, err := localimage.Find(t.Context(), "app:1", localimage.Docker); !strings.Contains(fmt.Sprint(err), "unset DOCKER_HOST") {
		t.Errorf("got %v", err)
	}
}

func TestServiceLogsWarnOfUnreachableNode(t *testing.T) {
	c := simcluster.Start(t, "n1", "n2")
	docker, d := dockerCommand(t, c.DockerSocket()), dial(t, c.DockerSocket())
	request := simcluster.NewService("web", "app:1", 0)
	request.Spec.Mode = &warrenv1.ServiceSpec_Global{Global: &warrenv1.GlobalMode{}}
	if _, err := c.Client.Services.CreateService(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	if err := c.Await(t.Context(), "web", 2); err != nil {
		t.Fatal(err)
	}
	if err := c.Write("web.n1", warrenv1.OutputStream_OUTPUT_STREAM_STDOUT, "hello"); err != nil {
		t.Fatal(err)
	}
	if out, err := docker("service", "logs", "web").CombinedOutput(); err != nil {
		t.Errorf("with all nodes: got %v:\n%s", err, out)
	}
	if err := c.Node("n2").Crash(t.Context()); err != nil {
		t.Fatal(err)
	}
	awaitEvent(t, d, "type=node label=state.new=down")

	out, err := docker("service", "logs", "web").CombinedOutput()
	if err == nil || !regexp.MustCompile(`\| hello\n.*warning: incomplete log stream.*node n2 `).Match(out) {
		t.Errorf("got %v:\n%s", err, out)
	}

	follow := docker("service", "logs", "--follow", "web")
	stdout, _ := follow.StdoutPipe()
	stderr, _ := follow.StderrPipe()
	if err := follow.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = follow.Process.Kill(), follow.Wait() }()
	if line, _ := bufio.NewReader(stderr).ReadString('\n'); !strings.Contains(line, "warren: warning: node n2 ") {
		t.Errorf("with --follow: got %q", line)
	}
	if line, _ := bufio.NewReader(stdout).ReadString('\n'); !strings.HasSuffix(line, "| hello\n") {
		t.Errorf("with --follow: got %q", line)
	}
}
