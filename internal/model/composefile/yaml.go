package composefile

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Encode returns a file as YAML, with comments at the start. It doubles each $, because Compose
// replaces variables in values.
func Encode(root *yaml.Node, comments []string) ([]byte, error) {
	escape(root)
	var out bytes.Buffer
	for _, c := range comments {
		out.WriteString("# " + strings.ReplaceAll(c, "\n", " ") + "\n")
	}
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	if err := encoder.Encode(root); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

func escape(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode {
		n.Value = strings.ReplaceAll(n.Value, "$", "$$")
	}
	for i, inner := range n.Content {
		if n.Kind != yaml.MappingNode || i%2 == 1 { // Compose does not replace variables in keys
			escape(inner)
		}
	}
}

// Processors returns billionths of a processor as Compose writes them, such as 0.5. It returns "" for 0.
func Processors(nano int64) string {
	if nano == 0 {
		return ""
	}
	return strconv.FormatFloat(float64(nano)/1e9, 'f', -1, 64)
}

// Size returns a number of bytes as Compose writes it, such as 200M. It returns "" for 0.
func Size(bytes int64) string {
	switch {
	case bytes == 0:
		return ""
	case bytes%(1<<30) == 0:
		return fmt.Sprintf("%dG", bytes>>30)
	case bytes%(1<<20) == 0:
		return fmt.Sprintf("%dM", bytes>>20)
	}
	return strconv.FormatInt(bytes, 10)
}

func mapping() *yaml.Node { return &yaml.Node{Kind: yaml.MappingNode} }

// node converts a value. A node stays as it is.
func node(value any) *yaml.Node {
	switch v := value.(type) {
	case *yaml.Node:
		return v
	case string:
		n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: v}
		if strings.Contains(v, ":") && strings.Trim(v, "0123456789:.") == "" { // YAML 1.1 reads 22:22 as a number
			n.Style = yaml.DoubleQuotedStyle
		}
		return n
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(value)} // a number or a bool
}

// child returns the value of a key of a mapping. It adds an empty mapping if the key is missing.
func child(m *yaml.Node, key string) *yaml.Node {
	for i := 0; i < len(m.Content); i += 2 {
		if m.Content[i].Value == key {
			return m.Content[i+1]
		}
	}
	m.Content = append(m.Content, node(key), mapping())
	return m.Content[len(m.Content)-1]
}

// at returns the value at a path of keys, such as deploy.resources. It adds the missing keys.
func at(m *yaml.Node, path string) *yaml.Node {
	for key := range strings.SplitSeq(path, ".") {
		m = child(m, key)
	}
	return m
}

// set sets the value at a path.
func set(m *yaml.Node, path string, value any) { *at(m, path) = *node(value) }

// add appends a value to the list at a path.
func add(m *yaml.Node, path string, value any) {
	list := at(m, path)
	list.Kind, list.Content = yaml.SequenceNode, append(list.Content, node(value))
}

// pair adds a key to a mapping. Unlike a path, the key can contain dots.
func pair(m *yaml.Node, key string, value any) { m.Content = append(m.Content, node(key), node(value)) }
