package stackcopy

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/reach"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Exists reports whether any stack is a copy.
func Exists(s state.Snapshot) bool {
	for stack := range s.Stacks() {
		if stack.GetCopy() != nil {
			return true
		}
	}
	return false
}

// Check returns an error if changes would weaken the isolation of a copy. It applies to all requests and
// roles. s is the state after the changes.
func Check(s state.Snapshot, changes []state.Change) error {
	if !Exists(s) {
		return nil
	}
	for _, change := range changes {
		kind, spec := specOf(s, change.After)
		_, before := specOf(s, change.Before)
		if spec == nil || before != nil && proto.Equal(before.(proto.Message), spec.(proto.Message)) {
			continue
		}
		what, stack := kind+" "+spec.GetName(), stackOf(spec)
		if before != nil && (stackOf(before) != stack || scope.StackOf(before) != scope.StackOf(spec)) && (Contains(s, before) || Contains(s, spec)) {
			return refusal.NotPossible("%s cannot leave or join an isolated copy: keep its label %s", what, specs.StackLabel)
		}
		if err := checkUsesOfCopies(s, what, spec); err != nil {
			return err
		}
		c := Of(s, stack)
		if c == nil {
			continue
		}
		c.noteIf(kind == mirror, "no second copy")
		if c.examine(spec); len(c.notes) > 0 {
			return refusal.NotPossible("stack %s is an isolated copy of %s, so %s gets %s: `warrenctl help copies` shows what you can open",
				c.Name, c.GetOriginal(), what, strings.Join(slices.Sorted(maps.Keys(c.notes)), "; "))
		}
	}
	return nil
}

// stackOf returns the stack of an object, or the one on which a schedule acts.
func stackOf(spec reach.Spec) string {
	if schedule, is := spec.(*warrenv1.ScheduleSpec); is {
		return cmp.Or(schedule.GetStackBackup().GetStack(), schedule.GetRehearsal().GetStack(), scope.StackOf(schedule.GetJob()))
	}
	return scope.StackOf(spec)
}

// checkUsesOfCopies refuses an object outside a copy that uses a network, volume, secret or service
// of the copy. Such a use would let the copy reach the object, and would block the removal of the
// copy.
func checkUsesOfCopies(s state.Snapshot, what string, spec reach.Spec) error {
	for _, use := range reach.Of(s, spec) {
		var used scope.Spec
		switch use.Kind {
		case reach.Network:
			used = s.Network(use.Name).GetSpec()
		case reach.Volume:
			used = s.VolumeByName(use.Name).GetSpec()
		case reach.Secret:
			used = s.Secret(use.Name).GetSpec()
		case reach.Provider, reach.Backend:
			used = s.ServiceByName(use.Name).GetSpec()
		default:
			continue
		}
		if Contains(s, used) && scope.StackOf(used) != stackOf(spec) {
			return refusal.NotPossible("%s cannot use %s, because stack %s is an isolated copy: reach it with `warrenctl exec`, `cp` or `port-forward`",
				what, use.Text, scope.StackOf(used))
		}
	}
	return nil
}

const mirror = "the data of"

func specOf(s state.Snapshot, o state.Object) (kind string, _ reach.Spec) {
	switch o := o.(type) {
	case *warrenv1.Service:
		return "service", o.GetSpec()
	case *warrenv1.Schedule:
		return "schedule", o.GetSpec()
	case *warrenv1.Network:
		return "network", o.GetSpec()
	case *warrenv1.Volume:
		return "volume", o.GetSpec()
	case *warrenv1.Secret:
		return specs.SecretKindName(o.GetSpec().GetKind()), o.GetSpec()
	case *warrenv1.Mirror:
		return mirror, s.Volume(o.GetMeta().GetId()).GetSpec()
	}
	return "", nil
}

// examine adds a note for each setting of a spec that the copy must not have.
func (c *Copy) examine(spec reach.Spec) {
	content := &warrenv1.StackSpec{}
	switch spec := spec.(type) {
	case *warrenv1.ServiceSpec:
		content.Services = append(content.Services, proto.CloneOf(spec))
	case *warrenv1.ScheduleSpec:
		c.noteIf(spec.GetJob() == nil, "no backups")
		content.Schedules = append(content.Schedules, proto.CloneOf(spec))
	case *warrenv1.NetworkSpec:
		c.checkInternal(spec)
	}
	for program := range c.programs(content) {
		for m := range specs.LocalVolumes(program.GetTask()) {
			c.noteIf(c.s.VolumeByName(m.GetSource()) == nil && !c.has(m.GetVolume()), "new volumes only from `stack deploy`")
		}
	}
	c.Isolate(content)
	c.IsolateFolders(content)

	// A name alone does not prove that an object belongs to the copy.
	for _, use := range reach.Of(c.s, spec) {
		foreign := false
		switch use.Kind {
		case reach.Network:
			network := c.s.Network(use.Name).GetSpec()
			if foreign = !c.has(network); !foreign {
				c.checkInternal(network)
			}
		case reach.Volume:
			v := c.s.VolumeByName(use.Name).GetSpec()
			foreign = c.own(use.Name) != use.Name || v != nil && (!c.has(v) || nodePathOf(v) != "")
		case reach.Provider:
			foreign = !c.has(c.s.ServiceByName(use.Name).GetSpec())
		case reach.Route:
			c.noteIf(c.isRoutedOutside(use.Name), "no route for %s, which another stack serves", use.Name)
		case reach.Storage:
			foreign = true
		case reach.Node: // for settings that Isolate does not know
			foreign = len(c.notes) == 0 && !strings.HasPrefix(use.Name, "bind mount ")
		}
		c.noteIf(foreign, "no access to %s", use.Text)
	}
}

func (c *Copy) checkInternal(network *warrenv1.NetworkSpec) {
	c.noteIf(!network.GetInternal() && !c.GetOpenings().GetOutbound(), "no connections to the outside (see --outbound)")
}

func (c *Copy) isRoutedOutside(host string) bool {
	for service := range c.s.Services() {
		serves := slices.ContainsFunc(service.GetSpec().GetRoutes(), func(r *warrenv1.Route) bool { return r.GetHost() == host })
		if serves && !c.has(service.GetSpec()) {
			return true
		}
	}
	return false
}
