package secretops_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const aLogin = warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN

func loginValue(t *testing.T, user, password string) []byte {
	t.Helper()
	value, err := proto.Marshal(&warrenv1.RegistryLogin{Username: user, Password: password})
	if err != nil {
		t.Fatal(err)
	}
	return value
}

func TestRegistryLoginCreatedUpdatedAndDeleted(t *testing.T) {
	s := ServeSecrets(t)
	s.CreatedSecret(aLogin, "https://Index.Docker.io/v1/", string(loginValue(t, "ann", "hunter2")))
	_, err := s.CreateSecret(aLogin, "docker.io", string(loginValue(t, "bob", "x")))
	Refused(t, err, connect.CodeAlreadyExists, "warrenctl registry login docker.io")
	Must(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Kind: aLogin, Name: "docker.io", Value: loginValue(t, "bob", "x")})

	// `secret ls` must not show logins.
	if got := Must(s, s.Secrets.ListSecrets, &warrenv1.ListSecretsRequest{}).GetSecrets(); len(got) != 0 {
		t.Errorf("secrets: %v", got)
	}
	logins := Must(s, s.Secrets.ListSecrets, &warrenv1.ListSecretsRequest{Kind: aLogin}).GetSecrets()
	if len(logins) != 1 || logins[0].GetSecret().GetSpec().GetName() != "docker.io" || logins[0].GetSecret().GetSpec().GetLabels()[specs.LoginUsername] != "bob" {
		t.Errorf("logins: %v", logins)
	}
	Must(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Kind: aLogin, Name: "index.docker.io"})
	_, err = Call(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Kind: aLogin, Name: "docker.io"})
	Refused(t, err, connect.CodeNotFound, "no login for registry docker.io")
}

func TestInvalidRegistryLoginRefused(t *testing.T) {
	s := ServeSecrets(t)
	for _, value := range []string{string(loginValue(t, "ann", "")), "\xffhunter2"} {
		_, err := s.CreateSecret(aLogin, "registry.example", value)
		Refused(t, err, connect.CodeInvalidArgument, "warrenctl registry login")
		if strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the error contains the value: %v", err)
		}
	}
	_, err := s.CreateSecret(aLogin, "ann", string(loginValue(t, "ann", "x")))
	Refused(t, err, connect.CodeInvalidArgument, "host of a registry")

	// A service cannot use a registry login as a secret, because its program would then receive the
	// password.
	s.CreatedSecret(aLogin, "registry.example", string(loginValue(t, "ann", "x")))
	_, err = s.Create("web", Using(&warrenv1.SecretUse{Kind: aLogin, Name: "registry.example"}))
	Refused(t, err, connect.CodeInvalidArgument, "programs cannot receive a registry login")
}
