package placement

import (
	"errors"
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// attribute is a property of nodes that placement rules can use, such as the hostname or a label.
type attribute struct {
	kind kind
	// label is the name of the label, if kind is nodeLabel or engineLabel.
	label string
}

type kind uint8

const (
	anything kind = iota
	nodeID
	nodeHostname
	nodeIP
	nodeRole
	platformOS
	platformArch
	nodeLabel
	engineLabel
)

// keys contains the name of each attribute. If a name ends with a dot, users write the name of a
// label after it.
var keys = [...]string{
	nodeID:       "node.id",
	nodeHostname: "node.hostname",
	nodeIP:       "node.ip",
	nodeRole:     "node.role",
	platformOS:   "node.platform.os",
	platformArch: "node.platform.arch",
	nodeLabel:    "node.labels.",
	engineLabel:  "engine.labels.",
}

const knownKeys = "node.id, node.hostname, node.ip, node.role, node.platform.os, node.platform.arch, node.labels.KEY, engine.labels.KEY"

// The values of node.role.
const (
	roleManager = "manager"
	roleWorker  = "worker"
)

func roleOf(n *warrenv1.Node) string {
	if n.GetManager() {
		return roleManager
	}
	return roleWorker
}

func (a attribute) String() string { return keys[a.kind] + a.label }

// of returns the attribute's value for the node n, and whether n has a value. It does not support
// nodeIP, because a node has several addresses.
func (a attribute) of(n *warrenv1.Node) (value string, has bool) {
	switch a.kind {
	case nodeID:
		return n.GetMeta().GetId(), true
	case nodeHostname:
		return n.GetFacts().GetHostname(), true
	case nodeRole:
		return roleOf(n), true
	case platformOS:
		return n.GetFacts().GetOs(), true
	case platformArch:
		return n.GetFacts().GetArch(), true
	case nodeLabel:
		value, has = n.GetSpec().GetLabels()[a.label]
	case engineLabel:
		value, has = n.GetFacts().GetEngineLabels()[a.label]
	}
	return value, has
}

func parseAttribute(s string) (attribute, error) {
	for k := nodeID; int(k) < len(keys); k++ {
		name := keys[k]
		if !strings.HasSuffix(name, ".") {
			if strings.EqualFold(s, name) {
				return attribute{kind: k}, nil
			}
			continue
		}
		if len(s) < len(name) || !strings.EqualFold(s[:len(name)], name) {
			continue
		}
		label := s[len(name):]
		if label == "" || strings.ContainsAny(label, " \t\r\n=!") {
			return attribute{}, fmt.Errorf("%q is not a label: write a label such as %szone", s, name)
		}
		return attribute{kind: k, label: label}, nil
	}
	return attribute{}, unknownKey(s)
}

func unknownKey(s string) error {
	if s == "" {
		return errors.New("the key before the operator is missing: write a key such as node.labels.zone")
	}
	if meant := nearest(s); meant != "" {
		return fmt.Errorf("unknown key %q: did you mean %s?", s, meant)
	}
	return fmt.Errorf("unknown key %q: use one of %s", s, knownKeys)
}

// nearest returns the key that the user probably meant with s, or an empty string.
func nearest(s string) string {
	folded := strings.ToLower(s)
	switch folded {
	case "os", "node.os", "platform.os":
		return keys[platformOS]
	case "arch", "node.arch", "platform.arch", "node.architecture":
		return keys[platformArch]
	case "node.name", "name", "host", "node.host":
		return keys[nodeHostname]
	case "node.addr", "node.address":
		return keys[nodeIP]
	}
	best, distance := "", 3
	for k := nodeID; int(k) < len(keys); k++ {
		name, rest := keys[k], ""
		written := folded
		if strings.HasSuffix(name, ".") {
			// Compare only the part before the label's name. Keep the label's name unchanged.
			dot := strings.IndexByte(s, '.')
			if second := strings.IndexByte(s[dot+1:], '.'); dot >= 0 && second >= 0 {
				dot += 1 + second
			}
			if dot < 0 || dot == len(s)-1 {
				continue
			}
			written, rest = strings.ToLower(s[:dot+1]), s[dot+1:]
		}
		for _, short := range []string{name, strings.TrimPrefix(name, "node.")} {
			if d := texts.Distance(written, short); d < distance {
				best, distance = name+rest, d
			}
		}
	}
	return best
}
