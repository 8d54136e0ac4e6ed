package specflags

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Flags set only the command of a hook or a step. Pages show the other settings after the command,
// as a comment.
var (
	hook = keeping(message(parseHook, formatHook, func(h *warrenv1.Hook) string { return quotedLine(h.GetCommand()) }))
	step = keeping(message(parseStep, formatStep, stepCommand))
)

func keeping(k *kind) *kind {
	k.keep = true
	return k
}

func parseHook(text string) (*warrenv1.Hook, error) {
	command, err := words(text)
	if err == nil && len(command) == 0 {
		err = errors.New("the command is empty")
	}
	return &warrenv1.Hook{Command: command}, err
}

func formatHook(h *warrenv1.Hook) string {
	return withSettings(quotedLine(h.GetCommand()), settings(&warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{
		Env: h.GetEnv(), Workdir: h.GetWorkdir(), User: h.GetUser(), Privileged: h.GetPrivileged(),
	}}))
}

func parseStep(text string) (*warrenv1.Step, error) {
	h, err := parseHook(text)
	return &warrenv1.Step{Container: &warrenv1.ContainerSpec{Args: h.GetCommand()}}, err
}

func stepCommand(s *warrenv1.Step) string { return quotedLine(s.GetContainer().GetArgs()) }

func formatStep(s *warrenv1.Step) string {
	all := settings(&warrenv1.TaskSpec{Container: s.GetContainer(), Limits: s.GetLimits(), Network: s.GetNetwork()})
	for _, name := range s.GetNotInherited() {
		all = append(all, "without "+name)
	}
	if s.GetPerReplica() {
		all = append(all, "in each task")
	}
	return withSettings(stepCommand(s), all)
}

// settings describes the fields of a template except its arguments, such as "user: root".
func settings(task *warrenv1.TaskSpec) (all []string) {
	spec := &warrenv1.ServiceSpec{Task: task}
	for _, f := range fields {
		if f.Title == "" || f.Flag == "args" {
			continue
		}
		switch title, values := strings.ToLower(f.Title), f.Get(spec); {
		case f.Value == "" && slices.Equal(values, []string{"true"}):
			all = append(all, title)
		case values != nil:
			all = append(all, title+": "+strings.Join(values, " "))
		}
	}
	return all
}

func withSettings(command string, settings []string) string {
	if len(settings) == 0 {
		return command
	}
	return strings.TrimSpace(command + " # " + strings.Join(settings, ", "))
}

func quotedLine(command []string) string {
	all := make([]string, len(command))
	for i, word := range command {
		all[i] = quoted(protoreflect.ValueOfString(word))
	}
	return strings.Join(all, " ")
}

// applyHooks changes a list of commands. A command to remove can be quoted in any way, and must exist.
func applyHooks(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	removed, err := f.parse(c.Remove)
	if err != nil {
		return err
	}
	c.Remove = nil
	for _, v := range removed {
		key := f.key(v)
		if !slices.ContainsFunc(f.read(spec), func(has protoreflect.Value) bool { return f.key(has) == key }) {
			return fmt.Errorf("--%s-rm: the service has no command %s: `warrenctl service describe` shows them", f.Flag, key)
		}
		c.Remove = append(c.Remove, key)
	}
	return f.write(spec, c)
}

// applySteps changes the steps of pre_start. The mounts and secrets of a step get its new number, or are
// removed with it.
func applySteps(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	before := slices.Clone(spec.GetTask().GetPreStart())
	if err := applyHooks(f, spec, c); err != nil || len(before) == 0 {
		return err
	}
	renumber := func(number *uint32) (removed bool) {
		if *number == 0 {
			return false
		}
		*number = uint32(slices.Index(spec.GetTask().GetPreStart(), before[*number-1]) + 1)
		return *number == 0
	}
	to := spec.GetTask().GetContainer()
	to.Mounts = slices.DeleteFunc(to.GetMounts(), func(m *warrenv1.Mount) bool { return renumber(&m.Step) })
	to.Secrets = slices.DeleteFunc(to.GetSecrets(), func(u *warrenv1.SecretUse) bool { return renumber(&u.Step) })
	return nil
}

// ofProgram reports whether the program has a mount or a secret. Otherwise only one step has it.
func ofProgram(v protoreflect.Value) bool {
	return v.Message().Interface().(interface{ GetStep() uint32 }).GetStep() == 0
}

func ofStep(v protoreflect.Value) bool { return !ofProgram(v) }

func formatStepMount(m *warrenv1.Mount) string {
	return fmt.Sprintf("step %d: %s", m.GetStep(), formatMount(m))
}

func formatStepSecret(u *warrenv1.SecretUse) string {
	return fmt.Sprintf("step %d: %s", u.GetStep(), formatSecret(u))
}
