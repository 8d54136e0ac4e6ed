package placement

import (
	"fmt"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Rules is a compiled placement, with which many nodes can be checked. Create it with Compile. It
// never changes. The zero Rules admit every node.
type Rules struct {
	platforms   []platform
	image       []platform // the platforms for which the image exists; nil if they are not known
	constraints []Constraint
	spread      []Preference
}

// Preference is a label of nodes. A service's tasks are spread evenly over the values of this
// label, for example over zones.
type Preference struct{ key attribute }

// Compile compiles a placement, which may be nil. It ignores the image's platforms, which belong to
// a revision: see ForImage. The error names the invalid part and explains what to write instead.
func Compile(p *warrenv1.Placement) (*Rules, error) {
	r := &Rules{}
	for _, s := range p.GetPlatforms() {
		p, ok := parsePlatform(s)
		if !ok {
			return nil, fmt.Errorf("platform %q: write a platform such as linux/amd64", s)
		}
		r.platforms = append(r.platforms, p)
	}
	for _, s := range p.GetConstraints() {
		c, err := Parse(s)
		if err != nil {
			return nil, err
		}
		r.constraints = append(r.constraints, c)
	}
	for _, s := range p.GetSpread() {
		preference, err := ParsePreference(s)
		if err != nil {
			return nil, err
		}
		r.spread = append(r.spread, preference)
	}
	return r, nil
}

// ParsePreference parses a preference: node.labels.KEY or engine.labels.KEY.
func ParsePreference(s string) (Preference, error) {
	key, err := parseAttribute(strings.TrimSpace(s))
	if err != nil {
		return Preference{}, fmt.Errorf("spread %q: %w", s, err)
	}
	if key.kind != nodeLabel && key.kind != engineLabel {
		return Preference{}, fmt.Errorf("spread %q: tasks can be spread only over the values of a label: use node.labels.KEY or engine.labels.KEY", s)
	}
	return Preference{key}, nil
}

// Of returns the value of the preference's label on node n, or an empty string if n does not have
// the label.
func (p Preference) Of(n *warrenv1.Node) string {
	value, _ := p.key.of(n)
	return value
}

// String returns the preference in the format that ParsePreference reads.
func (p Preference) String() string { return p.key.String() }

// Spread returns the preferences, the most important one first. The caller must not change the
// slice.
func (r *Rules) Spread() []Preference { return r.spread }

// Constraints returns the constraints in the order of the spec. The caller must not change the
// slice.
func (r *Rules) Constraints() []Constraint { return r.constraints }

// Admits reports whether n has an allowed platform and meets every constraint.
func (r *Rules) Admits(n *warrenv1.Node) bool {
	return r.OnPlatform(n) && r.Violated(n) < 0
}

// Violated returns the index of the first constraint that n does not meet, or -1 if n meets all of
// them.
func (r *Rules) Violated(n *warrenv1.Node) int {
	for i, c := range r.constraints {
		if !c.Matches(n) {
			return i
		}
	}
	return -1
}

// Admits reports whether the placement, which may be nil, allows tasks on n. An invalid placement
// allows no tasks. To check many nodes, use Compile.
func Admits(p *warrenv1.Placement, n *warrenv1.Node) bool {
	r, err := Compile(p)
	return err == nil && r.Admits(n)
}

// Open reports whether n accepts new tasks: its agent is connected, and it is neither paused nor
// drained.
func Open(n *warrenv1.Node) bool {
	if n.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_READY {
		return false
	}
	switch n.GetSpec().GetAvailability() {
	case warrenv1.NodeAvailability_NODE_AVAILABILITY_UNSPECIFIED, warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE:
		return true
	}
	return false
}
