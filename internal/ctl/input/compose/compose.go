package compose

import (
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Options are the inputs of Load.
type Options struct {
	// Name is the name of the stack.
	Name string
	// Files are the paths of the Compose files. Later files override earlier ones. "-" is Stdin.
	// Without files, Load reads the first of these files that exists in Dir: compose.yaml,
	// compose.yml, docker-compose.yaml, docker-compose.yml. It does not read the override file
	// beside it.
	Files []string
	// Dir is the current directory of the caller. The default is the current directory of the
	// process.
	Dir   string
	Stdin io.Reader
	// Env is the environment of the caller, as KEY=VALUE. It overrides the variables of files.
	Env []string
	// EnvFiles replace the file .env beside the first Compose file. Default: the files in the variable
	// COMPOSE_ENV_FILES of Env, separated by commas, as for `docker compose`.
	EnvFiles []string
	// Profiles are the active profiles. Services with other profiles are left out. Default: those in
	// the variable COMPOSE_PROFILES.
	Profiles []string
	// Ignore lists keys that Load ignores instead of refusing them, such as userns_mode.
	Ignore []string
	// Build means that the caller builds the images of the services that have the key build. See
	// Stack.Builds.
	Build bool
	// FromGit means that the cluster deploys a commit. Nothing can build images then. Messages quote
	// no files of variables, because these may have been encrypted, and all viewers see the messages.
	FromGit bool
	// Unavailable, if set, returns why a missing file may exist elsewhere, or "". `meant` is set if the
	// user certainly wants the file to be read, so that it is an error even if the file is optional.
	Unavailable func(path string) (why string, meant bool)
	// Supports, if set, reports whether the cluster can have the settings of a route. If it cannot,
	// the labels of Traefik that need them are left out, with a note.
	Supports func(*warrenv1.Route) bool
}

// Stack is the content of Compose files.
type Stack struct {
	Name string
	// NamedInFiles is set if a Compose file gives the stack's name with the top-level key `name`.
	NamedInFiles bool
	Spec         *warrenv1.StackSpec
	// SecretValues contains the values of Spec.Secrets, in the same order.
	SecretValues [][]byte
	// Notes contains the ignored keys and other facts that users should know.
	Notes []Note
	// Builds contains the images that the caller must build, if Options.Build is set. An image comes after
	// those that it needs.
	Builds []Build
	// WantsIPv6 is set if a network has the key enable_ipv6. Clusters without an IPv6 range have only
	// IPv4.
	WantsIPv6 bool

	project *types.Project
	fields  map[string]Position // the lines that set the fields of the request
	keys    map[string]string   // the keys that set them, such as deploy.mode
	local   map[string]string   // see LocalPath
}

// Position is a line of a file.
type Position struct {
	File string
	Line int // 0: not known
}

// String returns FILE:LINE.
func (p Position) String() string {
	if p.Line == 0 {
		return p.File
	}
	return fmt.Sprintf("%s:%d", p.File, p.Line)
}

// Note is a remark about a key that has no effect, or about a value that differs from the file.
type Note struct {
	Position
	Key  string // such as services.web.container_name
	Text string
	// Warning is set if the user must see the note even with --quiet.
	Warning bool
}

// Problem is one reason why the files cannot be deployed.
type Problem struct {
	Position
	Text string
}

// String returns the position and the text.
func (p Problem) String() string {
	if p.File == "" {
		return p.Text
	}
	return p.Position.String() + ": " + p.Text
}

// Problems contains all problems of the files, in the order of the files and lines.
type Problems struct { //nolint:errname // callers use it as a list
	List []Problem
}

// Error returns one line for each problem.
func (p *Problems) Error() string {
	var lines []string
	for _, problem := range p.List {
		lines = append(lines, problem.String())
	}
	return strings.Join(lines, "\n")
}

// Position returns the line that sets a field, such as spec.services[2].placement.constraints[0].
func (s *Stack) Position(field string) Position { return nearest(s.fields, field) }

// continuation matches texts that continue the name of a field, such as "must not be empty".
var continuation = regexp.MustCompile(`^(value|must|cannot|is|it|needs)\b`)

// Describe returns the text of a problem with a field. It begins with the key of the files that sets the
// field, unless the text itself says what it is about.
func (s *Stack) Describe(field, text string) string {
	if key := nearest(s.keys, field); key != "" && continuation.MatchString(text) {
		return key + ": " + text
	}
	return text
}

// nearest returns the value for a field, or for the innermost message or list that contains the field
// and has a value.
func nearest[V any](values map[string]V, field string) (v V) {
	for {
		if v, ok := values[field]; ok {
			return v
		}
		i := strings.LastIndexAny(field, ".[")
		if i < 0 {
			return v
		}
		field = field[:i]
	}
}

// YAML returns the stack as one Compose file, with everything merged and all variables replaced.
// Load and `docker compose config` read it again with the same result.
func (s *Stack) YAML() ([]byte, error) {
	text, err := s.project.MarshalYAML()
	if err == nil {
		text, err = withStepResets(text)
	}
	if err != nil {
		return nil, err
	}
	return []byte(strings.ReplaceAll(string(text), "$", "$$")), nil
}
