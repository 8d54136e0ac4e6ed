package output

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"strings"
	"text/template"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/inputlimit"
)

// functions returns the functions that templates can call in addition to Go's own, for one execution.
// They are the same as in Docker.
func functions() template.FuncMap {
	work := &inputlimit.TemplateWork{Left: inputlimit.MaxTemplateWork, TooLarge: inputlimit.ErrTooMuchWork}
	all := work.Functions()
	maps.Copy(all, template.FuncMap{
		"json": func(value any) (string, error) {
			text, err := toJSON(value)
			return text, errors.Join(err, work.Add(len(text)))
		},
		"join":  work.Join,
		"split": work.Split,
		"lower": work.Counted(strings.ToLower),
		"upper": work.Counted(strings.ToUpper),
	})
	// The limited printf refuses columns that are wider than 99 characters.
	all["printf"] = func(format string, values ...any) (string, error) {
		text := fmt.Sprintf(format, values...)
		return text, work.Add(len(text))
	}
	return all
}

// Template is the template of --format, for output that consists of several objects.
type Template struct{ parsed *template.Template }

// NewTemplate parses a template. An invalid template is a usage error.
func NewTemplate(format string) (*Template, error) {
	t, err := parse(strings.NewReplacer(`\t`, "\t", `\n`, "\n").Replace(format))
	if err != nil {
		return nil, err
	}
	return &Template{t}, nil
}

// Print executes the template with data and prints the result as one line.
func (t *Template) Print(s Stream, data any) error {
	var b bytes.Buffer
	if err := execute(t.parsed, &b, data); err != nil {
		return err
	}
	return s.show(b.Bytes())
}

func parse(format string) (*template.Template, error) {
	t, err := template.New("format").Option("missingkey=error").Funcs(functions()).Parse(format)
	if err != nil {
		return nil, failure.Usagef("--format: %w", err)
	}
	return t, nil
}

// execute executes a template and writes one line to w.
func execute(t *template.Template, w io.Writer, data any) error {
	// The result can be a whole object in JSON, which is larger than inputlimit.MaxTemplateResult.
	line := inputlimit.TemplateText{Limit: inputlimit.MaxTemplateWork, TooLarge: inputlimit.ErrTooMuchWork}
	if err := t.Funcs(functions()).Execute(&line, data); err != nil {
		// Go's error names internal Go types, so replace it.
		unknown := regexp.MustCompile(`can't evaluate field (\w+) in type|map has no entry for key "(\w+)"`).FindStringSubmatch(err.Error())
		if unknown != nil {
			return failure.Usagef("--format: there is no field .%s", unknown[1]+unknown[2])
		}
		return failure.Usagef("--format: %w", err)
	}
	_, err := io.WriteString(w, line.String()+"\n")
	return err
}

func toJSON(v any) (string, error) {
	if m, ok := v.(proto.Message); ok {
		out, err := protojson.Marshal(m)
		if err != nil {
			return "", err
		}
		v = json.RawMessage(out)
	}
	out, err := json.Marshal(v)
	if err != nil {
		return "", fmt.Errorf("json: %w", err)
	}
	return string(out), nil
}
