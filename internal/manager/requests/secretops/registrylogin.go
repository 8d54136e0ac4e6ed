package secretops

import (
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const LoginKind = warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN

// checkLogin checks the value of a registry login. It returns a label with the user name, so that
// users can read this name, although the value itself stays secret. The errors never contain a part
// of the value.
func checkLogin(value []byte) (map[string]string, error) {
	login := new(warrenv1.RegistryLogin)
	if err := proto.Unmarshal(value, login); err != nil || login.GetPassword() == "" {
		return nil, refusal.InvalidField("value", "must be a RegistryLogin with a password: `warrenctl registry login` writes it")
	}
	if login.GetUsername() == "" { // the password is an identity token
		return nil, nil
	}
	return map[string]string{specs.LoginUsername: login.GetUsername()}, nil
}

// refuseLabels returns an error for a registry login with labels or a template, which only secrets
// and configs can have.
func refuseLabels(labels map[string]string, template bool) error {
	if len(labels) > 0 || template {
		return refusal.Invalid(reason.NewProblem("secret.labels", "a registry login has no labels and no template", "spec", "labels"))
	}
	return nil
}
