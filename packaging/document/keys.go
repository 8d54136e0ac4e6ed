package document

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/cuemby/warren/internal/daemon/daemonflags"
)

// Keys returns a daemon's part of docs/reference/configuration.md. This is a table with a row for
// each key: its flag, environment variable, type, default and meaning, and whether a reload is
// enough to apply a change. The parameter `depends` contains a description for each default that
// depends on the machine.
func Keys(app *kong.Application, depends map[string]string) (string, error) {
	reloaded, err := reloaded()
	if err != nil {
		return "", err
	}
	var table strings.Builder
	table.WriteString("| key | flag, variable | value | default | applied by | meaning |\n| --- | --- | --- | --- | --- | --- |\n")
	for _, flag := range app.Flags {
		if !isKey(flag) {
			continue
		}
		usual, takes, help := "", "restart", flag.Help
		for _, told := range []string{" Takes effect at a reload.", " One of " + flag.Enum + "."} { // these have their own columns
			help = strings.TrimSuffix(help, told)
		}
		switch text := depends[flag.Name]; {
		case text != "":
			usual = text
		case flag.HasDefault && flag.Default != "":
			usual = "`" + flag.Default + "`"
		}
		if again, all := replaced[app.Name]; reloaded[flag.Name] || all && !slices.Contains(again, flag.Name) {
			takes = "reload"
		}
		if secret[flag.Name] {
			help += " Do not set it in the configuration file: every user of the machine can read that."
		}
		said := "`--" + flag.Name + "`"
		if len(flag.Envs) > 0 {
			said += ", `" + strings.Join(flag.Envs, "`, `") + "`"
		}
		fmt.Fprintf(&table, "| `%s` | %s | %s | %s | %s | %s |\n", flag.Name, said, cell(form(flag)), cell(usual), takes, cell(help))
	}
	return table.String(), nil
}

// replaced contains the programs whose reload starts a new process, which uses the changed
// settings. The values are the keys whose changes still need a restart.
var replaced = map[string][]string{"warren-ingress": {"http-addr", "https-addr"}}

// isKey reports whether a flag is also a key of the configuration file.
func isKey(flag *kong.Flag) bool {
	return !flag.Hidden && flag.Name != "help" && flag.Name != "version" && flag.Name != "config"
}

// form returns a text about the values that a key can have, such as "whole number" or "list of
// HOST:PORT".
func form(flag *kong.Flag) string {
	switch {
	case flag.IsSlice():
		return "list of " + flag.PlaceHolder
	case flag.IsMap():
		return "map: " + flag.PlaceHolder
	case flag.Enum != "":
		return "`" + strings.Join(strings.Split(flag.Enum, ","), "`, `") + "`"
	case flag.Target.Type() == reflect.TypeFor[int](): // other integer types have their own placeholder
		return "whole number"
	case flag.Target.Kind() == reflect.Float64:
		return "number"
	case flag.IsBool():
		return "true or false"
	}
	return flag.PlaceHolder
}

// reloaded returns the keys whose changes a reload applies. These are the settings of the log.
func reloaded() (map[string]bool, error) {
	var logging struct{ daemonflags.Logging }
	model, err := Model(daemonflags.Program{Name: "log"}, &logging)
	if err != nil {
		return nil, err
	}
	names := map[string]bool{}
	for _, flag := range model.Flags {
		names[flag.Name] = flag.Name != "help"
	}
	return names, nil
}

// cell escapes a text for a cell in a Markdown table.
func cell(text string) string {
	return strings.NewReplacer("|", `\|`, "<", "&lt;").Replace(text)
}

// Fill replaces the generated part of a page by text. Comments in the page mark the start and the
// end of this part, and contain the name of the program.
func Fill(page, program, text string) (string, error) {
	begin, end := "<!-- "+program+": written by `make generate` -->\n\n", "\n<!-- "+program+": end -->\n"
	before, rest, begun := strings.Cut(page, begin)
	_, after, ended := strings.Cut(rest, end)
	if !begun || !ended {
		return "", fmt.Errorf("the page has no marked part for the generated text of %s", program)
	}
	return before + begin + text + end + after, nil
}
