package compose

import (
	"bytes"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"
)

// emptyScalars has the empty value for each type of scalar.
var emptyScalars = map[string]string{"!!bool": "false", "!!int": "0", "!!float": "0.0", "!!str": ""}

// withStepResets adds the empty values of steps to the YAML of a project, such as privileged: false.
// compose-go leaves them out, so a step would inherit its service's value when the text is read again.
func withStepResets(text []byte) ([]byte, error) {
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, err
	}
	added := false
	for _, service := range member(document.Content[0], "services").Content {
		for _, step := range member(service, "pre_start").Content {
			for pair := range slices.Chunk(service.Content, 2) {
				key, tag := pair[0], pair[1].ShortTag()
				empty, scalar := emptyScalars[tag]
				if scalar && slices.Contains(types.ContainerSpecAttributes, key.Value) && member(step, key.Value).IsZero() {
					step.Content = append(step.Content, key, &yaml.Node{Kind: yaml.ScalarNode, Tag: tag, Value: empty})
					added = true
				}
			}
		}
	}
	if !added {
		return text, nil
	}
	var changed bytes.Buffer
	encoder := yaml.NewEncoder(&changed)
	encoder.SetIndent(2)
	if err := encoder.Encode(&document); err != nil {
		return nil, err
	}
	err := encoder.Close()
	return changed.Bytes(), err
}

// member returns the value of a key in a mapping, or an empty node.
func member(mapping *yaml.Node, key string) *yaml.Node {
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Value == key {
			return pair[len(pair)-1]
		}
	}
	return &yaml.Node{}
}
