package specflags

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// FlagError is an error about one flag, or about several of them if Flag is empty.
type FlagError struct {
	Flag string
	Err  error
}

// Error returns the text of the error.
func (e *FlagError) Error() string { return e.Err.Error() }

// Apply changes a spec as the flags of `service create` do. The parameter `values` contains the
// values of each flag, by the flag's name. The elements of a list are added to those that the spec
// has. Apply returns all errors.
func Apply(spec *warrenv1.ServiceSpec, values map[string][]string) (wrong []*FlagError) {
	given := changes{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if name == "log-opt" {
			given.logOptions(values[name])
			continue
		}
		f := byName(name)
		switch {
		case f == nil:
			wrong = append(wrong, &FlagError{name, unknownFlag(name)})
		case f.Item != "" && !f.Replaces:
			given[f] = Change{Add: values[name]}
		default:
			given[f] = Change{Set: values[name]}
		}
	}
	if len(wrong) > 0 {
		return wrong
	}
	if err := prepareHealth(spec, given); err != nil {
		return []*FlagError{{Err: err}}
	}
	for _, f := range fields {
		if c, ok := given[f]; ok {
			if err := f.change(spec, c); err != nil {
				wrong = append(wrong, &FlagError{f.Flag, err})
			}
		}
	}
	if len(wrong) > 0 {
		return wrong
	}
	if err := finishHealth(spec, given); err != nil {
		return []*FlagError{{Err: err}}
	}
	if err := finishStrategy(spec, given); err != nil {
		return []*FlagError{{Err: err}}
	}
	if err := finishJob(spec, given); err != nil {
		return []*FlagError{{Err: err}}
	}
	return nil
}

// byName returns the field that a flag of `service create` sets, or nil. The name can be an alias
// of the flag.
func byName(name string) *Field {
	for _, f := range fields {
		if f.in(forCreate) && (f.Flag == name || f.Create == name || slices.Contains(strings.Split(f.Aliases, ","), name)) {
			return f
		}
	}
	return nil
}

func unknownFlag(name string) error {
	if strings.HasPrefix(name, "backup") || strings.HasPrefix(name, "restore") {
		return fmt.Errorf("`service create` has no flag --%s: services have backup-command, backup-volumes and restore-command, "+
			"and volumes have backup", name)
	}
	var known []string
	for _, f := range fields {
		if f.in(forCreate) {
			known = append(known, f.Flag)
		}
	}
	if meant := specs.Nearest(name, known); meant != "" {
		return fmt.Errorf("`service create` has no flag --%s: did you mean --%s?", name, meant)
	}
	return fmt.Errorf("`service create` has no flag --%s", name)
}
