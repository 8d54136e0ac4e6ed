package specs

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// HasHooks reports whether a template has pre_start, post_start or pre_stop.
func HasHooks(task *warrenv1.TaskSpec) bool {
	return len(task.GetPreStart())+len(task.GetPostStart())+len(task.GetPreStop()) > 0
}

// PrivilegedField returns the path of the first field of a template that makes a container or a
// command privileged, such as task.post_start[0].privileged, or "".
func PrivilegedField(task *warrenv1.TaskSpec) string {
	if task.GetContainer().GetPrivileged() {
		return "task.container.privileged"
	}
	for i, step := range task.GetPreStart() {
		if step.GetContainer().GetPrivileged() {
			return element("task.pre_start", i) + ".container.privileged"
		}
	}
	if i := slices.IndexFunc(task.GetPostStart(), (*warrenv1.Hook).GetPrivileged); i >= 0 {
		return element("task.post_start", i) + ".privileged"
	}
	if i := slices.IndexFunc(task.GetPreStop(), (*warrenv1.Hook).GetPrivileged); i >= 0 {
		return element("task.pre_stop", i) + ".privileged"
	}
	return ""
}

// hooks checks pre_start, post_start and pre_stop.
func (c *checker) hooks(task *warrenv1.TaskSpec) {
	c.stepFiles(task)
	for i := range task.GetPreStart() {
		c.step(task, i)
	}
	for i, hook := range task.GetPostStart() {
		c.hook(element("task.post_start", i), task, hook)
	}
	for i, hook := range task.GetPreStop() {
		c.hook(element("task.pre_stop", i), task, hook)
	}
}

// stepFiles checks the mounts and secrets that are only for one step.
func (c *checker) stepFiles(task *warrenv1.TaskSpec) {
	exists := func(field string, step uint32) {
		if int(step) > len(task.GetPreStart()) {
			c.add("step.number", field+".step", "pre_start has no step %d", step)
		}
	}
	for i, m := range task.GetContainer().GetMounts() {
		exists(element("task.container.mounts", i), m.GetStep())
	}
	for i, u := range task.GetContainer().GetSecrets() {
		field := element("task.container.secrets", i)
		exists(field, u.GetStep())
		if u.GetStep() != 0 && u.GetEnv() != "" {
			c.add("step.secret", field+".env", "%s is only for a step of pre_start, so it must be a file: "+
				"give it to the whole service, or remove env", u.GetName())
		}
	}
}

// ofService lists the fields of a container that a step cannot set.
var ofService = []string{"mounts", "secrets", "tty", "stdin", "docker_socket", "drain_period"}

func (c *checker) step(task *warrenv1.TaskSpec, i int) {
	field, step := element("task.pre_start", i), task.GetPreStart()[i]
	own := step.GetContainer().ProtoReflect()
	fields := own.Descriptor().Fields()
	for _, name := range ofService {
		if own.Has(fields.ByName(protoreflect.Name(name))) {
			c.add("step.field", field+".container."+name, "a step cannot set %s: set it in task.container", name)
		}
	}
	for _, name := range step.GetNotInherited() {
		if fields.ByName(protoreflect.Name(name)) == nil || name == "image" || slices.Contains(ofService, name) {
			c.add("step.field", field+".not_inherited", "%q is not a field that a step can leave out", name)
		}
	}
	whole := ForStep(task, uint32(i+1))
	switch ownDNS := step.GetContainer().GetDns() != nil || slices.Contains(step.GetNotInherited(), "dns"); {
	case OnOverlay(whole) && !OnOverlay(task):
		c.add("step.network", field+".network", "a step can only use the overlay if its service does")
	case OnOverlay(whole) && ownDNS:
		c.add("step.dns", field+".container.dns", "a step uses the DNS settings of its service: set them there")
	}
	inner := &checker{service: c.service}
	inner.container(whole)
	inner.resources(whole)
	for _, p := range inner.problems {
		if !slices.ContainsFunc(c.problems, func(known reason.Problem) bool { return known.Message == p.Message }) {
			c.add(p.Rule, field+strings.TrimPrefix(p.Field, "task"), "%s", p.Message)
		}
	}
}

func (c *checker) hook(field string, task *warrenv1.TaskSpec, hook *warrenv1.Hook) {
	if command := hook.GetCommand(); len(command) == 0 || command[0] == "" {
		c.add("command", field+".command", "must not be empty: name the program to run")
	}
	for i, word := range hook.GetCommand() {
		c.argument(element(field+".command", i), "the argument", word)
	}
	texts := slices.Concat(hook.GetCommand(), []string{hook.GetUser(), hook.GetWorkdir()})
	if slices.ContainsFunc(texts, func(text string) bool { return strings.IndexByte(text, 0) >= 0 }) {
		c.add("zero_byte", field, "must not contain a zero byte")
	}
	c.user(field+".user", hook.GetUser())
	c.path(field+".workdir", hook.GetWorkdir())
	for i, variable := range hook.GetEnv() {
		name := variableName(variable)
		if slices.ContainsFunc(task.GetContainer().GetSecrets(), func(u *warrenv1.SecretUse) bool { return u.GetEnv() == name }) {
			c.add("hook.env", element(field+".env", i), "the variable %s comes from a secret: use another name", name)
		}
	}
}
