package compose

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// entry is a value of the files with its position. Unlike in a yaml.Node, aliases, merge keys and
// variables are already replaced.
type entry struct {
	Position
	value any               // of a scalar
	keys  map[string]*entry // of a mapping
	items []*entry          // of a list; a merged entry can have keys, too

	// overrides is set if the value has the tag !override: it replaces the value of an earlier file,
	// and is not merged with it.
	overrides bool
	// reset contains the keys of a mapping with the tag !reset, which removes them from an earlier
	// file.
	reset []string

	node, parent *yaml.Node // the value, and the mapping or list that contains it
}

// This method returns the entry with the given path, or nil.
func (e *entry) at(path ...string) *entry {
	for _, key := range path {
		if e == nil {
			return nil
		}
		e = e.keys[key]
	}
	return e
}

// This method returns the position of the entry with this path. If there is no such entry, it
// returns the position of the innermost entry that exists on the path.
func (e *entry) near(path ...string) Position {
	for _, key := range path {
		if e.at(key) == nil {
			break
		}
		e = e.keys[key]
	}
	if e == nil {
		return Position{}
	}
	return e.Position
}

// mostSearched is the length of the longest list in which item searches. Callers ask for each item, so
// the time grows with the square of the length.
const mostSearched = 256

// item returns the position of one part of e: in a mapping, of the key with this name; in a list,
// of the last item that contains the text. If there is no such part, it returns the position of e.
func (e *entry) item(text string) Position {
	if e == nil {
		return Position{}
	}
	if found := e.at(text); found != nil {
		return found.Position
	}
	if len(e.items) > mostSearched {
		return e.Position
	}
	for _, item := range slices.Backward(e.items) {
		if item.mentions(text) {
			return item.Position
		}
	}
	return e.Position
}

func (e *entry) mentions(text string) bool {
	if e.keys == nil && e.items == nil {
		return strings.Contains(fmt.Sprint(e.value), text)
	}
	for _, child := range e.keys {
		if child.mentions(text) {
			return true
		}
	}
	return slices.ContainsFunc(e.items, func(child *entry) bool { return child.mentions(text) })
}

// This method merges e and base, and changes neither of them. The result contains the keys and the
// items of both: some keys accept a mapping and a list, and compose-go merges these forms. If both
// have a value for the same key, the result has the value of e. As in compose-go, an empty value
// changes nothing in a mapping or a list. The tags !override and !reset in e have the same effect
// as in compose-go.
func (e *entry) over(base *entry) *entry {
	switch {
	case e == nil:
		return base
	case base == nil || e.overrides || base.isScalar():
		return e
	case e.isScalar() && e.value == nil:
		return base
	case e.isScalar():
		return e
	}
	merged := *e
	merged.items = slices.Concat(base.items, e.items)
	if e.keys != nil || base.keys != nil {
		merged.keys = map[string]*entry{}
		maps.Copy(merged.keys, base.keys)
		for _, key := range e.reset {
			delete(merged.keys, key)
		}
		for key, child := range e.keys {
			merged.keys[key] = child.over(base.keys[key])
		}
	}
	return &merged
}

func (e *entry) isScalar() bool { return e.keys == nil && e.items == nil }

// overridden returns e with the changes that a later file makes to it. If both files have a
// mapping, the result has the position of the mapping in the first file, because this file usually
// defines the object.
func (e *entry) overridden(later *entry) *entry {
	merged := later.over(e)
	if e == nil || e.keys == nil || merged.keys == nil || later != nil && later.overrides {
		return merged
	}
	merged.Position = e.Position
	for key, child := range e.keys {
		if merged.keys[key] != nil { // otherwise the later file has removed it
			merged.keys[key] = child.overridden(later.at(key))
		}
	}
	return merged
}

// plain returns the value as maps, slices and scalars.
func (e *entry) plain() any {
	switch {
	case e.keys != nil:
		m := make(map[string]any, len(e.keys))
		for key, child := range e.keys {
			m[key] = child.plain()
		}
		return m
	case e.items != nil:
		list := make([]any, len(e.items))
		for i, item := range e.items {
			list[i] = item.plain()
		}
		return list
	}
	return e.value
}

// remove deletes the value from its file, so that the rest of the file can still be checked.
func (e *entry) remove() {
	if e.parent == nil {
		return
	}
	at := slices.Index(e.parent.Content, e.node)
	switch {
	case at < 0: // already removed
	case e.parent.Kind == yaml.MappingNode:
		e.parent.Content = slices.Delete(e.parent.Content, at-1, at+1)
	default:
		e.parent.Content = slices.Delete(e.parent.Content, at, at+1)
	}
}

// replace gives the value another content in its file. The entry itself stays as it is.
func (e *entry) replace(content any) error {
	anchor := e.node.Anchor // other values may refer to it
	err := e.node.Encode(content)
	e.node.Anchor = anchor
	return err
}

// children returns the sorted keys of a mapping.
func (e *entry) children() []string {
	if e == nil {
		return nil
	}
	var keys []string
	for key := range e.keys {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}

// list returns the items of a list, or a single value as a list.
func (e *entry) list() []*entry {
	switch {
	case e == nil:
		return nil
	case e.items != nil:
		return e.items
	}
	return []*entry{e}
}

// text returns a scalar as it is in the file, with its variables replaced.
func (e *entry) text() string {
	if text, ok := e.string(); ok {
		return text
	}
	if e.node.Kind == yaml.AliasNode {
		return e.node.Alias.Value
	}
	return e.node.Value
}

func (e *entry) string() (string, bool) {
	if e == nil {
		return "", false
	}
	s, ok := e.value.(string)
	return s, ok
}
