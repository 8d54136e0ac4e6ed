package specs

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"text/template/parse"

	"github.com/cuemby/warren/internal/inputlimit"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Template is the content of a secret or config that the agent completes for each task. Its
// language is that of Go's package text/template, with the values and functions of Docker Swarm.
// Templates that could run or grow without limit are refused, because they would block the agent.
type Template struct {
	parsed *template.Template
	secret bool // errors must not quote the template
	// Extended is set if only agents with AGENT_FEATURE_TEMPLATES know all parts of the template.
	Extended bool
}

const (
	// mostTemplateNodes limits how many nodes a template has if the templates that it calls are
	// inserted.
	mostTemplateNodes = 1_000_000
	// mostTemplateBranches limits the actions that contain other actions. The parser needs more than
	// 1 KiB of stack for each level.
	mostTemplateBranches = 10_000
	// mostTemplateCalls limits how deeply templates call each other. So no template can call
	// itself.
	mostTemplateCalls = 20
	// mostLabels is the largest number of labels that a service can have (ServiceSpec.labels).
	mostLabels = 256
)

// serviceLabels is the name of the only value in templates that is not a text.
const serviceLabels = "Service.Labels"

// firstFunctions maps the functions that all agents know to their smallest and largest number of
// operands.
var firstFunctions = map[string][2]int{
	"env": {1, 1}, "secret": {1, 1}, "config": {1, 1}, "not": {1, 1}, "ne": {2, 2}, "eq": {2, 100}, "and": {1, 100}, "or": {1, 100},
}

// TemplateHelp describes the templates that all agents know.
const TemplateHelp = `use names such as {{.Service.Name}}, {{env "NAME"}}, {{secret "TARGET"}}, {{config "TARGET"}}, and {{if}} with eq, ne, not, and, or`

// templateAction matches most actions and comments of a template. Its groups are the content, and
// the dashes that remove the space around the action.
var templateAction = regexp.MustCompile(`\{\{(-?)\s*(/\*[^*]*\*/|[^{}/][^{}]*?)\s*(-?)\}\}`)

// templateBranch matches the start of an action that contains other actions.
var templateBranch = regexp.MustCompile(`\{\{-?\s*(else\s+)?(if|with|range|block)\b`)

// CheckTemplateSize refuses a new template that needs too much memory to parse. Stored templates are
// exempt, because version 0.3.0 had no such limit.
func CheckTemplateSize(text string) error {
	if len(templateBranch.FindAllStringIndex(text, mostTemplateBranches+1)) > mostTemplateBranches {
		return fmt.Errorf("the template is too large: the limit is %d times {{if}}, {{with}} and {{range}}", mostTemplateBranches)
	}
	return nil
}

// ParseTemplate reads a template. The errors name the line and quote the mistake.
func ParseTemplate(text string) (*Template, error) { return (&Template{}).parse(text) }

// ParseSecretTemplate reads the template in a value of the secret or config with this id. Users see
// the errors in logs and in the status of tasks, so the errors for a secret quote nothing.
func ParseSecretTemplate(secretID, text string) (*Template, error) {
	return (&Template{secret: !strings.HasPrefix(secretID, SecretID(warrenv1.SecretKind_SECRET_KIND_CONFIG, ""))}).parse(text)
}

func (t *Template) parse(text string) (*Template, error) {
	// Braces that are not closed are text.
	if end := strings.LastIndex(text, "}}") + 1; strings.Contains(text[end:], "{{") {
		text = text[:end] + strings.ReplaceAll(text[end:], "{{", "{{`{{`}}")
	}
	// text/template needs a space beside a dash, and none around a comment. Earlier versions of
	// Warren did not care.
	text = templateAction.ReplaceAllStringFunc(text, func(action string) string {
		found := templateAction.FindStringSubmatch(action)
		return "{{" + strings.Replace(found[1], "-", "- ", 1) + found[2] + strings.Replace(found[3], "-", " -", 1) + "}}"
	})
	parsed, err := template.New("").Option("missingkey=error").Funcs(templateFunctions(nil)).Parse(text)
	if err == nil {
		c := templateChecker{all: parsed, extended: len(parsed.Templates()) > 1}
		err = c.check(parsed.Root, true)
		t.parsed, t.Extended = parsed, c.extended
	}
	if err != nil {
		return nil, t.explain(err)
	}
	return t, nil
}

// templateMessage matches an error of text/template. Its groups are the line and the message.
var templateMessage = regexp.MustCompile(`(?s)^template: [^:]*:(\d+)(?::\d+)?: (?:executing "[^"]*" at )?(.*)$`)

// explain returns an error for users.
func (t *Template) explain(err error) error {
	found := templateMessage.FindStringSubmatch(err.Error())
	if found == nil { // such as errTooLarge
		return err
	}
	text := strings.Replace(found[2], "unexpected EOF", "{{end}} is missing", 1)
	if call, ok := errors.AsType[*callError](err); ok && t.secret {
		text = call.Error()
	} else if t.secret {
		text = "this is not supported: " + TemplateHelp
	}
	return &templateError{fmt.Sprintf("line %s: %s", found[1], text), err}
}

// templateError is an error of text/template with a text for users.
type templateError struct {
	text  string
	cause error
}

// Error implements error.
func (p *templateError) Error() string { return p.text }

// Unwrap returns the cause.
func (p *templateError) Unwrap() error { return p.cause }

// callError is an error of the function env, secret or config.
type callError struct{ error }

// Unwrap returns the cause.
func (e *callError) Unwrap() error { return e.error }

// templateChecker refuses templates that could run or grow without limit, and unknown names.
type templateChecker struct {
	all      *template.Template
	nodes    int
	calls    int  // the calls around the current node
	extended bool // see Template.Extended
}

func (c *templateChecker) refuse(at parse.Node, text, problem string) error {
	place, _ := c.all.ErrorContext(at)
	return fmt.Errorf("template: %s: {{%s}} %s", place, text, problem)
}

// check checks a node and all nodes below it. At the top, the names of the node begin with
// .Service, .Task or .Node. {{with}} and {{template}} can change this for the nodes below them.
func (c *templateChecker) check(node parse.Node, top bool) error {
	if c.nodes++; c.nodes > mostTemplateNodes {
		return c.refuse(node, "template", "inserts too many other templates")
	}
	switch n := node.(type) {
	case *parse.TextNode, *parse.StringNode:
	case *parse.NumberNode:
		_, err := strconv.ParseUint(n.Text, 10, 32)
		c.extended = c.extended || err != nil
	case *parse.ListNode:
		for _, inner := range n.Nodes {
			if err := c.check(inner, top); err != nil {
				return err
			}
		}
	case *parse.ActionNode:
		return c.check(n.Pipe, top)
	case *parse.PipeNode:
		c.extended = c.extended || len(n.Decl) > 0 || len(n.Cmds) > 1
		for i, command := range n.Cmds {
			if err := c.command(command, min(i, 1), top); err != nil {
				return err
			}
		}
	case *parse.IfNode:
		return c.branches(&n.BranchNode, top, top)
	case *parse.WithNode:
		c.extended = true
		return c.branches(&n.BranchNode, top, false)
	case *parse.RangeNode:
		return c.loop(n, top)
	case *parse.TemplateNode:
		called := c.all.Lookup(n.Name)
		if called == nil {
			return c.refuse(n, "template "+strconv.Quote(n.Name), "does not exist: add it with {{define}}")
		}
		if n.Pipe != nil {
			if err := c.check(n.Pipe, top); err != nil {
				return err
			}
		}
		if c.calls++; c.calls > mostTemplateCalls {
			return c.refuse(n, "template "+strconv.Quote(n.Name), "calls itself, or too many other templates")
		}
		defer func() { c.calls-- }()
		return c.check(called.Root, false)
	case *parse.FieldNode:
		return c.name(n, n.Ident, top)
	case *parse.ChainNode:
		c.extended = true
		return c.check(n.Node, top)
	default:
		c.extended = true
	}
	return nil
}

// loop checks {{range}}. Only labels may be repeated, because their number is limited.
func (c *templateChecker) loop(n *parse.RangeNode, top bool) error {
	if over := n.Pipe.Cmds[0].String(); len(n.Pipe.Cmds) > 1 || over != "$."+serviceLabels && (over != "."+serviceLabels || !top) {
		return c.refuse(n, "range "+n.Pipe.String(), "is not supported: range repeats only ."+serviceLabels)
	}
	c.extended = true
	before := c.nodes
	if err := c.branches(&n.BranchNode, top, false); err != nil {
		return err
	}
	if c.nodes += (c.nodes - before) * (mostLabels - 1); c.nodes > mostTemplateNodes {
		return c.refuse(n, "range "+n.Pipe.String(), "contains too much")
	}
	return nil
}

func (c *templateChecker) branches(n *parse.BranchNode, top, topInside bool) error {
	err := c.check(n.Pipe, top)
	if err == nil {
		err = c.check(n.List, topInside)
	}
	if err == nil && n.ElseList != nil {
		err = c.check(n.ElseList, top)
	}
	return err
}

// command checks a function with its operands, or a single operand. `piped` is the number of
// operands that it receives from the command before it.
func (c *templateChecker) command(n *parse.CommandNode, piped int, top bool) error {
	for i, operand := range n.Args {
		function, ok := operand.(*parse.IdentifierNode)
		if !ok && i == 0 && len(n.Args)+piped > 1 {
			return c.refuse(n, n.String(), "calls what is not a function")
		}
		if !ok {
			if err := c.check(operand, top); err != nil {
				return err
			}
			continue
		}
		count := 0
		if i == 0 {
			count = len(n.Args) - 1 + piped
		}
		limits, first := firstFunctions[function.Ident]
		if first && (count < limits[0] || count > limits[1]) {
			return c.refuse(n, n.String(), "is not supported: "+TemplateHelp)
		}
		c.extended = c.extended || !first
	}
	return nil
}

// name checks a name such as .Service.Name, or a part of it such as .Service.
func (c *templateChecker) name(at parse.Node, parts []string, top bool) error {
	name := strings.Join(parts, ".")
	c.extended = c.extended || !slices.Contains(firstPlaceholders, name)
	if !top || len(parts) == 0 || strings.HasPrefix(name+".", serviceLabels+".") {
		return nil
	}
	for known := range (Names{}).values() {
		if strings.HasPrefix(known+".", name+".") {
			return nil
		}
	}
	return c.refuse(at, at.String(), "is not known: "+placeholderHelp)
}

// Execute returns the content for one task. The function `call` returns the results of env, secret
// and config.
func (t *Template) Execute(names Names, call func(function, argument string) (string, error)) (string, error) {
	values := map[string]any{}
	for name, value := range names.values() {
		at, parts := values, strings.Split(name, ".")
		for _, part := range parts[:len(parts)-1] {
			if at[part] == nil {
				at[part] = map[string]any{}
			}
			at = at[part].(map[string]any)
		}
		at[parts[len(parts)-1]] = value
	}
	values["Service"].(map[string]any)["Labels"] = names.ServiceLabels
	result := inputlimit.TemplateText{Limit: inputlimit.MaxTemplateResult, TooLarge: errTooLarge}
	if err := t.parsed.Funcs(templateFunctions(call)).Execute(&result, values); err != nil {
		return "", t.explain(err)
	}
	return result.String(), nil
}

var errTooLarge = fmt.Errorf("the result is too large: the limit is %d MiB", inputlimit.MaxTemplateResult>>20)

// templateFunctions returns the functions of templates that text/template does not have, or whose
// results it does not limit.
func templateFunctions(call func(function, argument string) (string, error)) template.FuncMap {
	work := &inputlimit.TemplateWork{Left: inputlimit.MaxTemplateWork, TooLarge: inputlimit.ErrTooMuchWork}
	lookup := func(function string) any {
		known := map[string]string{} // so that thousands of variables with one config share its memory
		return func(argument string) (string, error) {
			if value, ok := known[argument]; ok {
				return value, nil
			}
			value, err := call(function, argument)
			if err != nil {
				return "", &callError{fmt.Errorf("%s: %w", function, err)}
			}
			known[argument] = value
			return value, nil
		}
	}
	// equal compares values as texts, so that {{eq .Task.Slot 1}} works.
	equal := func(first any, others ...any) (bool, error) {
		if err := work.Count(append([]any{first}, others...)...); err != nil {
			return false, err
		}
		return slices.ContainsFunc(others, func(other any) bool { return fmt.Sprint(other) == fmt.Sprint(first) }), nil
	}
	functions := work.Functions()
	maps.Copy(functions, template.FuncMap{
		"env": lookup("env"), "secret": lookup("secret"), "config": lookup("config"),
		"eq": equal,
		"ne": func(first, second any) (bool, error) {
			same, err := equal(first, second)
			return !same, err
		},
		"join": func(separator string, texts ...string) (string, error) { return work.Join(texts, separator) },
	})
	return functions
}
