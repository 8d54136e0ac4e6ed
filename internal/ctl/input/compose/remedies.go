package compose

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// exampleOf returns the file that the makers of an application offer as a template for a file of
// variables, such as .env.example for .env. It returns "" if there is none.
func exampleOf(path string) string {
	dir, name := filepath.Split(path)
	bare := strings.TrimPrefix(name, ".")
	for _, word := range []string{"example", "sample", "template", "dist", "default"} {
		for _, other := range []string{name + "." + word, name + "-" + word, name + "_" + word, bare + "." + word, word + "." + bare} {
			if isFile(filepath.Join(dir, other)) {
				return filepath.Join(dir, other)
			}
		}
	}
	return ""
}

// addEnvFileRemedy completes the problem with an env_file, if the file does not exist.
func (r *reader) addEnvFileRemedy(problem *envError, path string) {
	why, _ := r.options.Unavailable(path)
	if _, err := os.Stat(path); why != "" || !errors.Is(err, os.ErrNotExist) {
		return
	}
	if example := exampleOf(path); example != "" {
		problem.text = "the file does not exist: copy " + r.relative(example) + " to it, and fill in your values"
	} else if !strings.HasSuffix(problem.text, "?") { // the text does not suggest another file
		problem.text += ": create it with the variables that the application needs, or write path and required: false"
	}
}

// whereToSet returns how users give the Compose files a variable.
func (r *reader) whereToSet() string {
	env := filepath.Join(r.dir, ".env")
	switch example := exampleOf(env); {
	case len(r.options.EnvFiles) > 0:
		return "set it in " + r.options.EnvFiles[len(r.options.EnvFiles)-1]
	case example != "" && !isFile(env):
		return "copy " + r.relative(example) + " to " + r.relative(env) + ", and fill in your values"
	}
	return "set it in " + r.relative(env) + " or in your environment"
}

// profileChoices returns the flags that add one of the services, such as "--profile a or --profile b".
func profileChoices(services ...types.ServiceConfig) string {
	var names []string
	for _, service := range services {
		names = append(names, service.Profiles...)
	}
	slices.Sort(names)
	names = slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
	if len(names) == 0 {
		return `--profile ""`
	}
	return "--profile " + strings.Join(names, " or --profile ")
}
