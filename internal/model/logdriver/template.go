package logdriver

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"text/template"
	"text/template/parse"

	"github.com/cuemby/warren/internal/inputlimit"
)

const (
	// longestExpansion limits the result of a template, in bytes.
	longestExpansion = 4096
	// mostWork limits the size of all texts together that the functions of a template receive and return.
	mostWork = 1 << 20
)

var (
	errTooLong = fmt.Errorf("the result is longer than %d bytes", longestExpansion)
	// ErrTooMuchWork is the error of a template that exceeds a limit which version 0.3.0 did not have.
	ErrTooMuchWork = fmt.Errorf("its functions handle too much text: the limit is %d MiB", mostWork>>20)
)

// Expand completes a template such as {{.ImageName}}/{{.Name}}.
func (i Info) Expand(text string) (string, error) {
	if !strings.Contains(text, "{{") {
		return text, nil
	}
	parsed, err := template.New("").Option("missingkey=zero").Funcs(functions()).Parse(text)
	if err != nil {
		return "", err
	}
	if parsed.Tree == nil {
		return "", nil // only definitions
	}
	if err := finite(parsed.Root); err != nil {
		return "", err
	}
	result := inputlimit.TemplateText{Limit: longestExpansion, TooLarge: errTooLong}
	err = parsed.Execute(&result, i)
	return result.String(), err
}

func checkTemplate(text string) error {
	// A label or variable that is missing here can exist in the container, so its value is empty.
	if _, err := (Info{}).Expand(text); err != nil {
		return fmt.Errorf("is not a template such as {{.Name}} or {{.ImageName}}/{{.ID}}: %s", strings.TrimPrefix(err.Error(), "template: :1:"))
	}
	return nil
}

// finite refuses loops, because a template must not block the agent.
func finite(node parse.Node) error {
	var lists []*parse.ListNode
	switch n := node.(type) {
	case *parse.ListNode:
		for _, inner := range n.Nodes {
			if err := finite(inner); err != nil {
				return err
			}
		}
	case *parse.IfNode:
		lists = append(lists, n.List, n.ElseList)
	case *parse.WithNode:
		lists = append(lists, n.List, n.ElseList)
	case *parse.RangeNode, *parse.TemplateNode:
		return errors.New("range and template are not supported here")
	}
	for _, list := range lists {
		if list == nil {
			continue
		}
		if err := finite(list); err != nil {
			return err
		}
	}
	return nil
}

// functions returns the functions of Docker's templates (daemon/logger/templates), for one execution.
func functions() template.FuncMap {
	work := &inputlimit.TemplateWork{Left: mostWork, TooLarge: ErrTooMuchWork}
	all := work.Functions()
	maps.Copy(all, template.FuncMap{
		"json": func(value any) (string, error) {
			text, err := json.Marshal(value)
			return string(text), errors.Join(err, work.Add(len(text)))
		},
		"printf": work.WidePrintf,
		"split":  work.Split,
		"join":   work.Join,
		"lower":  work.Counted(strings.ToLower),
		"upper":  work.Counted(strings.ToUpper),
		"title":  work.Counted(title),
		"pad": func(text string, before, after int) (string, error) {
			if text == "" {
				return "", nil
			}
			if before < 0 || after < 0 || before > longestExpansion || after > longestExpansion {
				return "", errors.New("pad: the number of spaces is wrong")
			}
			return strings.Repeat(" ", before) + text + strings.Repeat(" ", after), work.Add(before + len(text) + after)
		},
		"truncate": func(text string, length int) string { return text[:min(len(text), max(length, 0))] },
	})
	return all
}

func title(text string) string {
	words := strings.Fields(text)
	for i, word := range words {
		words[i] = strings.ToUpper(word[:1]) + word[1:]
	}
	return strings.Join(words, " ")
}
