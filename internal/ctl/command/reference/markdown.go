package reference

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/alecthomas/kong"
)

// Markdown returns the reference of a program. It starts with what all commands have in common,
// followed by one section for each group of commands and for each command. Hidden commands and
// flags are left out.
func Markdown(app *kong.Application) string {
	p := &page{app: app}
	p.paragraph("# %s: every command", app.Name)
	p.paragraph("<!-- Written by `make generate` from the program's own flags; a test of cmd/%s fails where it is stale. -->", app.Name)
	p.paragraph("%s", text(app.Help))
	p.paragraph("The description of a flag ends with its default, if it has one. Flags marked *repeatable* can be given several times. " +
		"A flag overrides its environment variable.")
	p.contents(app.Node)
	p.flags("Flags of all commands", 2, app.Flags)
	p.commands(app.Node, 2)
	return strings.TrimRight(p.String(), "\n") + "\n"
}

// page collects the text written so far.
type page struct {
	strings.Builder
	app *kong.Application
}

func (p *page) line(format string, args ...any)      { fmt.Fprintf(p, format+"\n", args...) }
func (p *page) paragraph(format string, args ...any) { p.line(format+"\n", args...) }

// contents lists the commands, with the commands of a group on one line.
func (p *page) contents(node *kong.Node) {
	for _, child := range shown(node) {
		links := []string{link(child)}
		for _, leaf := range shown(child) {
			links = append(links, link(leaf))
			for _, deeper := range shown(leaf) {
				links = append(links, link(deeper))
			}
		}
		p.line("- %s", strings.Join(links, ", "))
	}
	p.line("")
}

// commands writes the sections of the commands below node. The heading of a group is one level
// above the headings of its commands.
func (p *page) commands(node *kong.Node, level int) {
	for _, child := range shown(node) {
		p.command(child, level)
		p.commands(child, min(level+1, 3))
	}
}

func (p *page) command(node *kong.Node, level int) {
	p.paragraph("%s %s", strings.Repeat("#", level), words(node))
	p.paragraph("%s", text(node.Help))
	if len(node.Children) == 0 || node.DefaultCmd != nil {
		p.paragraph("    %s", p.usage(node))
	}
	if node.Detail != "" {
		p.paragraph("%s", text(node.Detail))
	}
	if len(node.Aliases) > 0 {
		p.paragraph("Also: `%s`.", strings.Join(node.Aliases, "`, `"))
	}
	switch called := node.DefaultCmd; {
	case called == nil:
	case called.Hidden:
		p.arguments(called)
		p.flags("", level+1, called.Flags)
	default:
		p.paragraph("Without a subcommand, this runs %s.", link(called))
	}
	p.arguments(node)
	p.flags("", level+1, node.Flags)
}

// usage returns the usage line of a command.
func (p *page) usage(node *kong.Node) string {
	line := []string{p.app.Name, words(node)}
	if node.DefaultCmd != nil {
		node = node.DefaultCmd
	}
	for _, flag := range node.Flags {
		if flag.Required && !flag.Hidden {
			line = append(line, flag.Summary())
		}
	}
	line = append(line, "[flags]")
	for _, argument := range node.Positional {
		line = append(line, argument.Summary())
	}
	return strings.Join(line, " ")
}

func (p *page) arguments(node *kong.Node) {
	if len(node.Positional) == 0 {
		return
	}
	p.line("| argument | |")
	p.line("| --- | --- |")
	for _, argument := range node.Positional {
		p.line("| %s | %s |", code(argument.Summary()), cell(argument.Help))
	}
	p.line("")
}

// flags writes one table for each group of flags. The groups have the order of their first flags.
func (p *page) flags(heading string, level int, flags []*kong.Flag) {
	var order []string
	rows := map[string][]string{}
	for _, flag := range flags {
		if flag.Hidden || flag.Name == "help" {
			continue
		}
		group := ""
		if flag.Group != nil {
			group = flag.Group.Title
		}
		if rows[group] == nil {
			order = append(order, group)
		}
		rows[group] = append(rows[group], fmt.Sprintf("| %s | %s |", spelling(flag), said(flag)))
	}
	if len(order) > 0 && heading != "" {
		p.paragraph("%s %s", strings.Repeat("#", level), heading)
	}
	for _, group := range order {
		title := "flag"
		if group != "" {
			title = strings.ToLower(group)
		}
		p.line("| %s | |", title)
		p.line("| --- | --- |")
		p.line("%s\n", strings.Join(rows[group], "\n"))
	}
}

// spelling returns how a flag is written, with its short form and its aliases.
func spelling(flag *kong.Flag) string {
	name := "--" + flag.Name
	if !flag.IsBool() {
		name += " " + flag.FormatPlaceHolder()
	}
	var forms []string
	if flag.Short != 0 {
		forms = append(forms, code("-"+string(flag.Short)))
	}
	forms = append(forms, code(name))
	for _, alias := range flag.Aliases {
		forms = append(forms, code("--"+alias))
	}
	return strings.Join(forms, ", ")
}

// said returns the description of a flag, with its default and its environment variable.
func said(flag *kong.Flag) string {
	said := cell(flag.Help)
	if usual := flag.Default; flag.HasDefault && usual != "" && usual != "false" &&
		!strings.Contains(flag.Help, "Default:") && !strings.Contains(flag.Help, "default:") && !strings.Contains(flag.Help, "default "+usual) {
		said += " Default: " + code(usual) + "."
	}
	if repeatable(flag) && !strings.Contains(flag.Help, "epeatable") {
		said += " *Repeatable.*"
	}
	if len(flag.Envs) > 0 {
		said += " Environment: " + code(strings.Join(flag.Envs, ", ")) + "."
	}
	return said
}

// repeatable reports whether a flag collects the values of several uses.
func repeatable(flag *kong.Flag) bool {
	kind := flag.Target.Kind()
	return kind == reflect.Slice || kind == reflect.Map
}

// shown returns the commands below node that are not hidden.
func shown(node *kong.Node) (children []*kong.Node) {
	for _, child := range node.Children {
		if !child.Hidden {
			children = append(children, child)
		}
	}
	return children
}

// words returns the words of a command, without the program's name and without the aliases that are
// part of kong's paths.
func words(node *kong.Node) string {
	if node.Parent == nil || node.Parent.Type == kong.ApplicationNode {
		return node.Name
	}
	return words(node.Parent) + " " + node.Name
}

// link returns a link to a command's section. The section's anchor consists of the words of the
// command.
func link(node *kong.Node) string {
	return fmt.Sprintf("[%s](#%s)", words(node), strings.ReplaceAll(words(node), " ", "-"))
}

// This function escapes the character < in text that is not code. Otherwise, text such as <name>
// would look like an HTML element and would not be displayed.
func text(s string) string {
	lines := strings.Split(strings.TrimSpace(s), "\n")
	for i, line := range lines {
		if !strings.HasPrefix(line, "    ") {
			lines[i] = strings.ReplaceAll(line, "<", "&lt;")
		}
	}
	return strings.Join(lines, "\n")
}

// cell formats text for a table cell.
func cell(s string) string {
	return strings.ReplaceAll(strings.Join(strings.Fields(text(s)), " "), "|", `\|`)
}

// This function formats a word as code for a table cell.
func code(s string) string { return "`" + strings.ReplaceAll(s, "|", `\|`) + "`" }
