package compose

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"
)

// Merge returns the files as one Compose file that still contains their variables. It does not check
// the values, because variables can have any value.
func Merge(ctx context.Context, o Options) (merged []byte, err error) {
	r := newReader(o)
	names := o.Files
	if len(names) == 0 {
		first := slices.IndexFunc(fileNames, func(name string) bool { return isFile(r.abs(r.options.Dir, name)) })
		names = []string{fileNames[max(first, 0)]} // without any file, the error names compose.yaml
	}
	details := types.ConfigDetails{WorkingDir: r.options.Dir}
	for i, name := range names {
		path := name
		if name != "-" {
			path = r.abs(r.options.Dir, name)
		}
		if i == 0 && name != "-" {
			details.WorkingDir = filepath.Dir(path)
		}
		text, err := r.text(path)
		if err != nil {
			return nil, &Problems{[]Problem{{Position{File: name}, err.Error()}}}
		}
		content, err := withTextDates(text)
		if err != nil {
			return nil, &Problems{[]Problem{{Position{File: name}, err.Error()}}}
		}
		details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Filename: path, Content: content})
	}
	defer func() {
		// compose-go expects files without mistakes, and does not check types everywhere.
		if problem := recover(); problem != nil {
			merged, err = nil, &Problems{[]Problem{{Position{File: names[0]}, "a value has a wrong type: find it with `warrenctl stack config`, without --skip-interpolation"}}}
		}
	}()
	model, err := loader.LoadModelWithContext(ctx, details, func(l *loader.Options) {
		l.SetProjectName("stack", true)
		l.Profiles = o.Profiles
		l.SkipInterpolation, l.SkipValidation, l.SkipConsistencyCheck = true, true, true
		l.SkipNormalization, l.SkipResolveEnvironment, l.ResolvePaths = true, true, false
	})
	if err != nil {
		return nil, &Problems{[]Problem{{Position{File: names[0]}, err.Error()}}}
	}
	delete(model, "name")
	return yaml.Marshal(model)
}

// withTextDates returns a Compose file in which dates are in quotes, because they mean texts.
// Otherwise, compose-go would read 2024-01-02 as a time, and the merged file would contain
// 2024-01-02T00:00:00Z.
func withTextDates(text string) ([]byte, error) {
	f, changed := &file{}, false
	decoder := yaml.NewDecoder(strings.NewReader(text))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if len(document.Content) > 0 {
			f.documents = append(f.documents, &document)
			changed = datesToTexts(&document) || changed
		}
	}
	if !changed {
		return []byte(text), nil
	}
	return f.content()
}

// datesToTexts converts the dates in a YAML node to texts. It reports whether there are any.
func datesToTexts(n *yaml.Node) (changed bool) {
	if n.Kind == yaml.ScalarNode && n.ShortTag() == "!!timestamp" {
		n.SetString(n.Value)
		return true
	}
	for _, child := range n.Content {
		changed = datesToTexts(child) || changed
	}
	return changed
}
