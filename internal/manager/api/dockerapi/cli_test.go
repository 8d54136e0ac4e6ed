package dockerapi_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/simcluster"
)

const shopFile = `
version: "3.8"
services:
  web:
    image: app:1
    ports: ["8081:80"]
    networks: [back]
    secrets: [key]
    deploy: {replicas: 2, update_config: {order: start-first}}
    volumes: [data:/data]
networks: {back: {}}
volumes: {data: {}}
secrets: {key: {file: ./key}}
`

// Each step runs `docker` and compares the lines of its output, in which each group of spaces became
// one space. AWAIT waits until a service runs two tasks.
var dockerSteps = []struct{ command, want string }{
	{"version", `Server: Warren`},
	{"info", `Nodes: 2`},
	{"node ls", `\S+ n1 Ready Active 1.2.3`},
	{"node update --availability drain n2", `n2`},
	{"node ls", `\S+ n2 Ready Drain 1.2.3`},
	{"node update --availability active n2", `n2`},
	{"node inspect --pretty n1", ` Issuer Subject: \S{20,}`},
	{"service create -d --name agent --publish mode=host,target=80,published=8082 app:1", `\S{16}`},
	{"service inspect --format {{.Endpoint.Ports}} agent", `\[{ tcp 80 8082 host}\]`},
	{"service rm agent", `agent`},
	{"service create -d --name web --replicas 2 --env A=b -p 8080:80 app:1", `\S{16}`},
	{"AWAIT web", ""},
	{"service ls", `\S{12} web replicated 2/2 app:1 \*:8080->80/tcp`},
	{"service ps web --filter desired-state=running", `\S+ web.1 app:1 n[12] Running Running .*`},
	{"service update -d --image app:2 --env-add C=d web", `web`},
	{"service inspect --pretty web", ` Image: app:2`},
	{"service rollback -d web", `web`},
	{"service inspect --pretty web", ` Image: app:1`},
	{"service scale -d web=3", `web scaled to 3`},
	{"service rm web", `web`},
	{"service create -d --network host app:1", `\S{16}`},
	{"service ls --format {{.Name}}", `service-\S{8}`},
	{"service update -d --network-rm host SERVICE", `service-\S{8}`},
	{"service inspect --format {{.Spec.TaskTemplate.Networks}} SERVICE", `\[\]`},
	{"service rm SERVICE", `service-\S{8}`},
	{"service ls -q", ``},
	{"stack deploy -c stack.yml shop", `Creating service shop_web`},
	{"AWAIT shop_web", ""},
	{"stack ls --format {{.Name}}:{{.Services}}", `shop:1`},
	{"stack services shop", `\S{12} shop_web replicated 2/2 app:1 \*:8081->80/tcp`},
	{"secret ls", `\S+ shop_key .*`},
	{"network ls --filter label=com.docker.stack.namespace=shop", `\S+ shop_back overlay swarm`},
	{"exec CONTAINER echo hi", `hi`},
	{"stack rm shop", `Removing network shop_back`},
	{"volume ls", `local shop_data`}, // as in Docker, volumes stay
	{"volume rm shop_data", `shop_data`},
	{"run app:1", `.*Warren runs services, not single containers: use .warrenctl run. or .docker service create.*`},
	{"load -i large", `.*.warrenctl image push --file FILE IMAGE.`},
	{"build .", `.*Warren does not build images.*.warrenctl image push IMAGE.`},
	{"push app:1", `.*.warrenctl image push IMAGE.`},
	{"tag app:1 app:2", `.*.warrenctl image push IMAGE.`},
	{"import large", `.*.warrenctl image push IMAGE.`},
	{"search app", `.*Warren does not search for images.*`},
	{"swarm leave", `.*remove a machine with .warrenctl machine rm. or .warrenctl cluster leave.`},
	{"swarm join-token worker", `.*this manager's machine runs no tasks.*warrenctl machine add.*`},
}

func TestDockerCommandLineWorksWithWarren(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: the agent changes the owner of a secret")
	}
	programs, err := image.DockerCommands(t.Context(), "../../../../test/image/dockercli.sh")
	if err != nil {
		t.Fatal(err)
	}
	for i, program := range programs {
		t.Run([]string{"20.10", "26.1"}[i], func(t *testing.T) {
			t.Parallel()
			c := simcluster.Start(t, "n1", "n2")
			dir := t.TempDir()
			for name, text := range map[string]string{
				"stack.yml": shopFile, "key": "secret", "Dockerfile": "FROM scratch",
				"large": string(make([]byte, 8<<20)), // the refusal comes before the end of the request
			} {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			run := func(args ...string) string {
				cmd := exec.CommandContext(t.Context(), program, args...)
				cmd.Dir, cmd.Env = dir, []string{"DOCKER_HOST=unix://" + c.DockerSocket(), "HOME=" + dir}
				out, _ := cmd.CombinedOutput() // the output says what failed
				return string(out)
			}
			for _, step := range dockerSteps {
				args := strings.Fields(step.command)
				if args[0] == "AWAIT" {
					if err := c.Await(t.Context(), args[1], 2); err != nil {
						t.Fatal(err)
					}
					continue
				}
				for i, arg := range args {
					switch arg {
					case "CONTAINER":
						args[i], _, _ = strings.Cut(run("ps", "-q"), "\n")
					case "SERVICE":
						args[i], _, _ = strings.Cut(run("service", "ls", "--format", "{{.Name}}"), "\n")
					}
				}
				out := run(args...)
				lines := regexp.MustCompile(`[ \t]+`).ReplaceAllString(out, " ")
				if !regexp.MustCompile(fmt.Sprintf(`(?m)^ ?%s ?$`, strings.TrimSpace(step.want))).MatchString(lines) {
					t.Errorf("docker %s printed\n%s\nwant %s", step.command, out, step.want)
				}
			}
		})
	}
}
