package api_test

import (
	"fmt"
	"net/http"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/moby/moby/api/types/swarm"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// With TLS, Docker refuses clients without a certificate. Warren's port is also for machines that join.
func TestAnonymousCallersOnlyPingDockerAPI(t *testing.T) {
	s := Serve(t)
	for role, want := range map[warrenv1.Role]int{warrenv1.Role_ROLE_ADMIN: http.StatusOK, warrenv1.Role_ROLE_ANONYMOUS: http.StatusUnauthorized} {
		s.Caller = caller.Caller{Role: role, Name: "root", Local: role == warrenv1.Role_ROLE_ADMIN}
		for path, want := range map[string]int{"/_ping": http.StatusOK, "/version": want, "/info": want, "/services": want} {
			if got := s.Docker(http.MethodGet, path, "", nil); got != want {
				t.Errorf("%v: GET %s got %d, want %d", role, path, got, want)
			}
		}
		response, err := s.HTTP.Client().Head(s.URL + "/_ping")
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if named := response.Header.Get("Server") != ""; named != (role == warrenv1.Role_ROLE_ADMIN) || response.Header.Get("Api-Version") == "" {
			t.Errorf("%v: got the headers %v", role, response.Header)
		}
	}
}

// These are the requests of `docker stack deploy`, first for a new config and then for a changed one
// (cli/command/stack/deploy_composefile.go of docker/cli).
func TestStackUsersDeployConfigsThroughDockerAPI(t *testing.T) {
	const spec = `{"Name": "shop_conf", "Data": "%s", "Labels": {"com.docker.stack.namespace": "shop"}}`
	for _, role := range []warrenv1.Role{StackOperator, StackDeployer} {
		t.Run(role.String(), func(t *testing.T) {
			s := ServeSecrets(t, &warrenv1.Secret{Meta: &warrenv1.Meta{Id: "config/other"}, Spec: &warrenv1.SecretSpec{Kind: warrenv1.SecretKind_SECRET_KIND_CONFIG, Name: "other"}}, statetest.Node("n1"))
			s.AsStackUser(role)
			if got := s.Docker(http.MethodGet, "/configs/shop_conf", "", nil); got != http.StatusNotFound {
				t.Errorf("a missing config: got %d", got)
			}
			if got := s.Docker(http.MethodPost, "/configs/create", fmt.Sprintf(spec, "b25l"), nil); got != http.StatusCreated {
				t.Errorf("create: got %d", got)
			}
			if got := s.Docker(http.MethodGet, "/configs/other", "", nil); got != http.StatusNotFound {
				t.Errorf("a config of others: got %d", got)
			}
			if role == StackDeployer { // creates the config again
				return
			}
			var read swarm.Config
			if got := s.Docker(http.MethodGet, "/configs/shop_conf", "", &read); got != http.StatusOK || string(read.Spec.Data) != "one" {
				t.Errorf("inspect: got %d %+v", got, read)
			}
			if got := s.Docker(http.MethodPost, fmt.Sprintf("/configs/%s/update?version=%d", read.ID, read.Version.Index), fmt.Sprintf(spec, "dHdv"), nil); got != http.StatusOK {
				t.Errorf("update: got %d", got)
			}
			var all []swarm.Config
			if got := s.Docker(http.MethodGet, "/configs", "", &all); got != http.StatusOK || len(all) != 1 || string(all[0].Spec.Data) != "two" {
				t.Errorf("list: got %d %+v", got, all)
			}
		})
	}
}

// A leader of the first releases ignores DeleteStackRequest.only_empty and DeployStackRequest.part.
func TestChangesThroughDockerAPIWaitForUpgrade(t *testing.T) {
	s := Serve(t)
	EditCluster(s, func(c *warrenv1.Cluster) { c.Format = 2 })
	const network = `{"Name": "back", "Driver": "overlay"}`
	for _, c := range []struct {
		method, path, body string
		role               warrenv1.Role
		want               int
	}{
		{http.MethodPost, "/networks/create", network, warrenv1.Role_ROLE_ADMIN, http.StatusServiceUnavailable},
		{http.MethodDelete, "/services/shop_web", "", warrenv1.Role_ROLE_ADMIN, http.StatusServiceUnavailable},
		{http.MethodGet, "/networks", "", warrenv1.Role_ROLE_ADMIN, http.StatusOK},
		{http.MethodPost, "/networks/create", network, warrenv1.Role_ROLE_ANONYMOUS, http.StatusUnauthorized},
	} {
		s.Caller = caller.Caller{Role: c.role, Name: "root", Local: c.role == warrenv1.Role_ROLE_ADMIN}
		if got := s.Docker(c.method, c.path, c.body, nil); got != c.want {
			t.Errorf("%v: %s %s got %d, want %d", c.role, c.method, c.path, got, c.want)
		}
	}
	s.Caller = caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true}
	EditCluster(s, func(c *warrenv1.Cluster) { c.Format = 3 })
	if got := s.Docker(http.MethodPost, "/networks/create", network, nil); got != http.StatusCreated {
		t.Errorf("after the upgrade: got %d", got)
	}
}

// A leader of the first releases ignores --docker-socket, and agents of these releases mount the node's Docker.
func TestDockerSocketNeedsUpgradedManagers(t *testing.T) {
	s := Serve(t)
	EditCluster(s, func(c *warrenv1.Cluster) { c.Format = 2 })
	read := func(s *warrenv1.ServiceSpec) {
		s.Task.Container.DockerSocket = warrenv1.DockerSocket_DOCKER_SOCKET_READ
	}
	_, err := s.Create("proxy", read)
	Refused(t, err, connect.CodeUnavailable, "--docker-socket")
	_, err = s.Create("report", AsJob, read)
	Refused(t, err, connect.CodeUnavailable, "--docker-socket")
	EditCluster(s, func(c *warrenv1.Cluster) { c.Format = 3 })
	s.Created("proxy", read)
}
