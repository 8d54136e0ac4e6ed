package stackcopy

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/reach"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Copy rewrites specs for one copy of a stack, and collects notes about its changes.
type Copy struct {
	*warrenv1.StackCopy
	Name string

	s state.Snapshot
	// notes maps each difference from the original, such as "no published ports", to the names of
	// the affected services.
	notes map[string][]string
	// subject is the name of the service or schedule that is being rewritten.
	subject string
}

// New returns a Copy with these settings.
func New(s state.Snapshot, name string, settings *warrenv1.StackCopy) *Copy {
	return &Copy{StackCopy: settings, Name: name, s: s, notes: map[string][]string{}}
}

// Of returns the Copy for a stack, or nil if the stack is not a copy.
func Of(s state.Snapshot, stack string) *Copy {
	if settings := s.Stack(stack).GetCopy(); settings != nil {
		return New(s, stack, settings)
	}
	return nil
}

// Contains reports whether an object belongs to a copy.
func Contains(s state.Snapshot, spec scope.Spec) bool {
	return s.Stack(scope.StackOf(spec)).GetCopy() != nil
}

// noteIf adds a note for c.subject if `differs` is true. The note describes how the copy differs
// from the given spec. Check refuses each spec that causes a note.
func (c *Copy) noteIf(differs bool, format string, args ...any) {
	if text := fmt.Sprintf(format, args...); differs && !slices.Contains(c.notes[text], c.subject) {
		c.notes[text] = append(c.notes[text], c.subject)
	}
}

// Notes returns a line for each change, such as "web, db: no published ports". c may be nil.
func (c *Copy) Notes() (lines []string) {
	if c == nil {
		return nil
	}
	for text, subjects := range c.notes {
		lines = append(lines, texts.Shorten(strings.Join(subjects, ", "), 200)+": "+text)
	}
	slices.Sort(lines)
	return lines
}

// foreignInfix prevents name collisions in a copy: the external volume `data` becomes
// COPY_ext-data, and the stack's own volume `data` becomes COPY_data.
const foreignInfix = "_ext-"

// own returns the name that an object has in the copy. It is idempotent.
func (c *Copy) own(name string) string {
	if rest, found := strings.CutPrefix(name, c.GetOriginal()+"_"); found {
		return c.Name + "_" + rest
	}
	restore := c.s.Stack(c.Name).GetRestore()
	if strings.HasPrefix(name, c.Name+"_") || restore != nil && strings.HasPrefix(name, slot.RestorePrefix(restore.GetId())) {
		return name
	}
	if rest, found := strings.CutPrefix(name, c.Name+"-"); found { // name: ${COMPOSE_PROJECT_NAME}-data
		name = c.GetOriginal() + "-" + rest
	}
	return c.Name + foreignInfix + name
}

// ownNoted is like own, but adds a note if the object is not named after its stack.
func (c *Copy) ownNoted(kind, name string) string {
	own := c.own(name)
	c.noteIf(own != name && strings.HasPrefix(own, c.Name+foreignInfix), "%s %s instead of %s", kind, own, name)
	return own
}

// inOriginal is the reverse of own.
func (c *Copy) inOriginal(name string) string {
	if rest, found := strings.CutPrefix(name, c.Name+foreignInfix); found {
		return rest
	}
	return c.GetOriginal() + strings.TrimPrefix(name, c.Name)
}

func (c *Copy) has(spec scope.Spec) bool { return scope.StackOf(spec) == c.Name }

// labelled returns labels that make an object a part of the copy.
func (c *Copy) labelled(labels map[string]string) map[string]string {
	all := map[string]string{}
	maps.Copy(all, labels)
	all[specs.StackLabel] = c.Name
	return all
}

// CheckName returns an error unless the name is free, or `replace` is set and it belongs to a copy of the
// same original.
func (c *Copy) CheckName(s state.Snapshot, replace bool) error {
	stack, original := s.Stack(c.Name), c.GetOriginal()
	switch was := stack.GetCopy(); {
	case stack != nil && was.GetOriginal() != original:
		return refusal.Errorf(refusal.Exists, "stack %s exists, and is not a copy of %s: choose another name; the original comes first",
			c.Name, original)
	case s.Stack(original).GetCopy() != nil:
		return refusal.NotPossible("stack %s is a copy itself: copy its original", original)
	case strings.HasPrefix(c.Name+"_", original+"_") || strings.HasPrefix(original, c.Name+"_"):
		return refusal.Errorf(refusal.Mistake, "the objects of %s and %s could get the same names: choose a name such as %[1]s-copy", original, c.Name)
	case stack.GetRemoving() || was.GetRehearsal() != "":
		return refusal.NotPossible("stack %s is a rehearsal, or is being removed: try again when `warrenctl stack ls` no longer shows it", c.Name)
	case stack != nil && !replace:
		return refusal.Errorf(refusal.Exists, "the copy %s exists: add --replace to renew it, or choose another name", c.Name)
	case stack == nil && c.hasRemains(s):
		return refusal.Errorf(refusal.Exists, "services, volumes, secrets or backups exist under the name %s: choose another name", c.Name)
	}
	return nil
}

// hasRemains reports whether a new copy would take over objects, which its removal would then delete.
func (c *Copy) hasRemains(s state.Snapshot) bool {
	var all []reach.Spec
	for o := range s.Services() {
		all = append(all, o.GetSpec())
	}
	for o := range s.Schedules() {
		all = append(all, o.GetSpec())
	}
	for o := range s.Networks() {
		all = append(all, o.GetSpec())
	}
	for o := range s.Volumes() {
		all = append(all, o.GetSpec())
	}
	for _, kind := range specs.SecretKinds {
		for o := range s.Secrets(kind) {
			all = append(all, o.GetSpec())
		}
	}
	return len(stackdata.Schedules(s, c.Name)) > 0 || len(slices.Collect(s.Folders(c.Name))) > 0 ||
		slices.ContainsFunc(all, func(o reach.Spec) bool { return c.has(o) || strings.HasPrefix(o.GetName(), c.Name+"_") })
}
