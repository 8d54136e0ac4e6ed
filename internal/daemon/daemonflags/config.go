package daemonflags

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	"go.yaml.in/yaml/v3"

	"github.com/cuemby/warren/internal/texts"
)

// ConfigFile is the flag that names the configuration file. The file is YAML, and each key is the
// name of a flag without its dashes. A missing file is an error, unless its name is the flag's
// default. An unknown key is an error too.
type ConfigFile string

// InOrder returns the message that "config check" prints if it finds no error.
func (f ConfigFile) InOrder() string {
	if _, err := os.Stat(string(f)); errors.Is(err, fs.ErrNotExist) {
		return string(f) + " does not exist; the flags and the environment are valid"
	}
	return string(f) + " is valid"
}

// TakeCheck removes the arguments "config check" from the start of `args`, and reports whether
// `args` contained them. With these arguments, the daemon only checks the configuration file and
// the flags.
func TakeCheck(args []string) ([]string, bool) {
	if len(args) >= 2 && args[0] == "config" && args[1] == "check" {
		return args[2:], true
	}
	return args, false
}

// config is a parsed configuration file.
type config struct {
	path   string
	values map[string]any
}

func (f ConfigFile) read(mayBeMissing bool, flags []*kong.Flag) (config, error) {
	file := config{path: string(f)}
	text, err := ReadFile(file.path)
	if errors.Is(err, fs.ErrNotExist) && mayBeMissing {
		return file, nil
	}
	if err != nil {
		return file, fmt.Errorf("read the configuration: %w", err)
	}
	if err := yaml.Unmarshal([]byte(texts.Decode(text)), &file.values); err != nil {
		return file, fmt.Errorf("read the configuration %s: %w", file.path, err)
	}
	return file, file.check(flags)
}

// check returns an error if the file contains a key that is not the name of a flag.
func (c config) check(flags []*kong.Flag) error {
	known := map[string]bool{}
	for _, flag := range flags {
		_, itself := reflect.TypeAssert[ConfigFile](flag.Target)
		known[flag.Name] = !itself && flag.Name != "version" && flag.Name != "help"
	}
	for _, key := range slices.Sorted(maps.Keys(c.values)) {
		if !known[key] {
			return fmt.Errorf("%s: unknown key %q: the keys are the flags in --help, without the dashes", c.path, key)
		}
	}
	return nil
}

// settle sets a flag that is not on the command line. The value comes from the environment or, if the
// variable is not set, from the configuration file, or else from the default. kong's own resolvers
// would prefer the file, and their errors do not name it.
func (c config) settle(flag *kong.Flag) error {
	value, from := any(nil), ""
	if flag.HasDefault {
		value = flag.Default
	}
	if inFile := c.values[flag.Name]; inFile != nil {
		value, from = plain(inFile), c.path+": "
		switch value.(type) {
		case []any:
			if !flag.IsSlice() {
				return fmt.Errorf("%s%s: it must be one value, not a list", from, flag.Name)
			}
		case map[string]any:
			if !flag.IsMap() {
				return fmt.Errorf("%s%s: it must be one value, not a map", from, flag.Name)
			}
		}
	}
	for _, name := range flag.Envs {
		if text, set := os.LookupEnv(name); set {
			value, from = text, "environment variable "+name+": "
		}
	}
	flag.Target.SetZero()
	if value == nil {
		return nil
	}
	err := flag.Parse(kong.Scan().PushTyped(value, kong.FlagValueToken), flag.Target)
	if err == nil {
		err = checkEnum(flag)
	}
	if err != nil {
		return errors.New(from + strings.TrimPrefix(err.Error(), "--")) // keys have no dashes
	}
	return nil
}

// plain converts a value of a YAML file to the types that kong reads for a flag.
func plain(value any) any {
	switch value := value.(type) {
	case []any:
		items := make([]any, len(value))
		for i, item := range value {
			items[i] = fmt.Sprint(item)
		}
		return items
	case map[string]any:
		items := map[string]any{}
		for key, item := range value {
			items[key] = fmt.Sprint(item)
		}
		return items
	}
	return fmt.Sprint(value)
}
