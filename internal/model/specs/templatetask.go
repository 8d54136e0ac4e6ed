package specs

import (
	"fmt"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ExecuteFor is like Execute, with the variables, secrets and configs of a container. The function `read`
// returns the value of a secret or config as it is stored.
func (t *Template) ExecuteFor(container *warrenv1.ContainerSpec, names Names, read func(*warrenv1.SecretUse) ([]byte, error)) (string, error) {
	return t.Execute(names, func(function, argument string) (string, error) {
		if function == "env" {
			for _, variable := range container.GetEnv() {
				if name, value, _ := strings.Cut(variable, "="); name == argument {
					return names.Expand(value)
				}
			}
			return "", nil // a variable that is not set is empty, as in a shell
		}
		for _, u := range container.GetSecrets() {
			if SecretKindName(u.GetKind()) == function && (u.GetTarget() == argument || u.GetName() == argument) {
				value, err := read(u)
				return string(value), err
			}
		}
		// The error omits the argument, which a template can compute from a secret.
		return "", fmt.Errorf("the service does not use a %s with this target", function)
	})
}
