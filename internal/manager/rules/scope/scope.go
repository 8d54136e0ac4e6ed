// Package scope decides which objects a caller sees. Users of a stack see only the objects of their
// stacks, and all other callers see everything.
//
// Each handler that lists objects or streams them applies the caller's Scope itself, before it
// counts them or divides them into pages. Requests that name one object are checked by
// requests.StackUser.
package scope

import (
	"context"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Spec is the spec of an object that can belong to a stack.
type Spec interface{ GetLabels() map[string]string }

// Scope is the part of the cluster that a caller sees. The zero value is the whole cluster.
type Scope struct {
	// Limited is set if the caller sees only Stacks.
	Limited bool
	Stacks  []string
}

// Of returns the scope of the caller in ctx.
func Of(ctx context.Context, s state.Snapshot) Scope {
	if who := caller.From(ctx); pki.IsStackUser(who.Role) {
		return Scope{true, StacksOf(s, who.Name)}
	}
	return Scope{}
}

// StacksOf returns the stacks of a user. A copy has the data and secrets of its original, so it belongs to
// the operators of the original. It belongs to the users of its own name only if it is shared.
func StacksOf(s state.Snapshot, name string) (stacks []string) {
	user := s.User(name)
	for _, stack := range user.GetStacks() {
		if c := s.Stack(stack).GetCopy(); c == nil || c.GetOpenings().GetShare() {
			stacks = append(stacks, stack)
		}
	}
	if user.GetRole() != warrenv1.Role_ROLE_STACK_OPERATOR {
		return stacks
	}
	for stack := range s.Stacks() {
		c, id := stack.GetCopy(), stack.GetMeta().GetId()
		if c != nil && slices.Contains(user.GetStacks(), c.GetOriginal()) && !slices.Contains(stacks, id) {
			stacks = append(stacks, id)
		}
	}
	return stacks
}

// HasStack reports whether the caller sees the objects of a stack. The empty name stands for the
// objects that belong to no stack, such as nodes.
func (c Scope) HasStack(name string) bool { return !c.Limited || slices.Contains(c.Stacks, name) }

// Has reports whether the caller sees the object with this spec.
func (c Scope) Has(spec Spec) bool { return c.HasStack(StackOf(spec)) }

// Services removes from a list the names of the services that the caller does not see.
func (c Scope) Services(s state.Snapshot, names []string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return !c.Has(s.ServiceByName(name).GetSpec()) })
}

// StackOf returns the name of an object's stack, or "".
func StackOf(spec Spec) string { return spec.GetLabels()[specs.StackLabel] }

// StackOfImage returns the stack that the name of an image stands for, or "". The name library/shop
// is the same as shop, so it stands for the stack shop, and not for a stack named library.
func StackOfImage(name string) string {
	path, onHub := strings.CutPrefix(specs.ImageRepository(name), specs.DockerHub+"/")
	stack, rest, _ := strings.Cut(path, "/")
	switch {
	case !onHub:
		return ""
	case stack == "library" && !strings.Contains(rest, "/"):
		return rest
	}
	return stack
}

// MayName reports whether the texts about an object, such as its condition, may describe another
// object. These texts are the same for all callers, and the users of a stack can read them.
func MayName(about, other Spec) bool { return StackOf(about) == "" || StackOf(about) == StackOf(other) }
