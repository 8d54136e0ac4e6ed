package access

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var quotedCommand = regexp.MustCompile("`warrenctl ([a-z]+)( [a-z_.0-9-]+)?(?: [a-z_0-9-]+( --[a-z-]+))?")

// WithWhomToAsk returns a remedy for a user with the given role. If the role may not run commands that
// the remedy quotes, the result ends with who can run them.
func WithWhomToAsk(role warrenv1.Role, remedy string) string {
	if !pki.IsUser(role) || role == warrenv1.Role_ROLE_ADMIN {
		return remedy
	}
	var people []string
	refused := map[string][]string{} // the commands, by who can run them
	for _, m := range quotedCommand.FindAllStringSubmatch(remedy, -1) {
		command := m[1] + m[2]
		if RolesFor(command+m[3]) != nil { // a flag may need more rights than its command
			command += m[3]
		}
		roles := RolesFor(command)
		if roles == nil { // the second word may be the name of an object
			command = m[1]
			roles = RolesFor(command)
		}
		if roles == nil || slices.Contains(roles, role) {
			continue
		}
		who := whoCan(roles, role)
		if refused[who] == nil {
			people = append(people, who)
		}
		if quoted := fmt.Sprintf("%q", command); !slices.Contains(refused[who], quoted) {
			refused[who] = append(refused[who], quoted)
		}
	}
	parts := []string{remedy}
	for _, who := range people {
		parts = append(parts, fmt.Sprintf("ask %s to run %s", who, strings.Join(refused[who], " or ")))
	}
	return strings.Join(parts, "; ")
}

// whoCan returns whom a user with the role `asker` can ask for something that needs one of the roles.
func whoCan(roles []warrenv1.Role, asker warrenv1.Role) string {
	switch {
	case !slices.Contains(roles, warrenv1.Role_ROLE_OPERATOR):
		return "an admin"
	case !pki.IsStackUser(asker):
		return "an operator"
	case slices.Contains(roles, warrenv1.Role_ROLE_STACK_OPERATOR):
		return "an operator of the stack"
	}
	return "an operator of the whole cluster"
}
