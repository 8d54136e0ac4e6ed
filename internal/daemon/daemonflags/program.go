package daemonflags

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// ErrHelp is returned by Parse after it has printed the help.
var ErrHelp = errors.New("the help was printed")

// helpWidth is the maximum width of the help text.
const helpWidth = 100

// Program describes a program with flags.
type Program struct {
	Name, Description string
	// Env is the prefix of the environment variables, such as WARREN_AGENT.
	Env string
	// Vars contains the replacements for ${name} in defaults.
	Vars map[string]string
}

// Parser returns a parser whose model describes the flags. `into` points to a struct with the tags of
// kong (https://github.com/alecthomas/kong).
func (p Program) Parser(into any, options ...kong.Option) (*kong.Kong, error) {
	return kong.New(into, append(options, kong.Name(p.Name), kong.Description(p.Description), kong.DefaultEnvars(p.Env), kong.Vars(p.Vars), kong.NamedMapper("path", kong.MapperFunc(setPath)))...)
}

// setPath sets a flag with type:"path" to an absolute path. An empty value means "no file"; kong's own
// mapper would replace it by the working directory.
func setPath(ctx *kong.DecodeContext, target reflect.Value) error {
	var path string
	if err := ctx.Scan.PopValueInto("file", &path); err != nil {
		return err
	}
	if path != "" {
		path = kong.ExpandPath(path)
	}
	target.SetString(path)
	return nil
}

// Parse fills the struct to which `into` points. The values come from args, the environment and the
// configuration file. All other fields get their defaults. If there is a ConfigFile, it must be the
// first field. If *into has a method Check, Parse calls it at the end. A method Validate would make the
// linker keep kong's method of this name: see docs/design/daemons.md.
func (p Program) Parse(into any, args []string, stdout io.Writer) error {
	parser, err := p.Parser(into, kong.Writers(stdout, io.Discard),
		kong.ConfigureHelp(kong.HelpOptions{WrapUpperBound: helpWidth}), kong.ValueFormatter(describe))
	if err != nil {
		return err
	}
	line, err := kong.Trace(parser, args)
	if err = cmp.Or(err, line.Error); err != nil {
		if flag, _, found := strings.Cut(err.Error(), ": expected"); found && strings.HasSuffix(err.Error(), `"EOL" (<EOL>)`) {
			return fmt.Errorf("%s: the value is missing", flag)
		}
		return err
	}
	given := map[*kong.Flag]bool{}
	for _, at := range line.Path {
		given[at.Flag] = true
	}
	if _, err := line.Apply(); err != nil {
		return err
	}
	var file config
	for _, flag := range parser.Model.Flags {
		switch {
		case flag.Name == "help" && given[flag]:
			return errors.Join(ErrHelp, line.PrintUsage(false))
		case given[flag]:
			err = checkEnum(flag)
		default:
			err = file.settle(flag)
		}
		if err != nil {
			return err
		}
		if path, ok := reflect.TypeAssert[ConfigFile](flag.Target); ok {
			if file, err = path.read(string(path) == flag.Default, parser.Model.Flags); err != nil {
				return err
			}
		}
	}
	if whole, checks := into.(interface{ Check() error }); checks {
		return whole.Check()
	}
	return nil
}

func checkEnum(flag *kong.Flag) error {
	if value := fmt.Sprint(flag.Target); flag.Enum != "" && !slices.Contains(flag.EnumSlice(), value) {
		return fmt.Errorf("--%s: it must be one of %s, not %q", flag.Name, strings.Join(flag.EnumSlice(), ", "), value)
	}
	return nil
}

// describe returns the help text, followed by the flag's default and its environment variable.
func describe(value *kong.Value) string {
	help := value.Help
	if value.Default != "" && value.Default != "0" {
		help += " Default: " + value.Default + "."
	}
	return kong.DefaultHelpValueFormatter(&kong.Value{Help: help, Tag: value.Tag, Flag: value.Flag})
}
