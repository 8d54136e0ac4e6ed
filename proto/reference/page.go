package main

import (
	"cmp"
	_ "embed"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// preamble is the hand-written part of the page: how to make a call, and the rules for all calls.
//
//go:embed preamble.md
var preamble string

// page contains the text of the page, and the data that is needed to write this text.
type page struct {
	strings.Builder
	services []*protogen.Service
	spelled  map[string]string // the JSON names of fields whose names have several words
	inline   map[protoreflect.FullName]bool
	messages map[string]*protogen.Message
	enums    map[string]*protogen.Enum
}

func newPage(plugin *protogen.Plugin) *page {
	p := &page{spelled: map[string]string{}, inline: map[protoreflect.FullName]bool{}, messages: map[string]*protogen.Message{}, enums: map[string]*protogen.Enum{}}
	uses := map[protoreflect.FullName]int{}
	for _, file := range plugin.Files {
		if file.Generate {
			p.services = append(p.services, file.Services...)
		}
	}
	slices.SortFunc(p.services, func(a, b *protogen.Service) int { return strings.Compare(a.GoName, b.GoName) })
	for _, service := range p.services {
		for _, method := range service.Methods {
			for _, m := range []*protogen.Message{method.Input, method.Output} {
				uses[m.Desc.FullName()]++
				p.gather(m, uses)
			}
		}
	}
	for _, service := range p.services {
		for _, method := range service.Methods {
			for _, m := range []*protogen.Message{method.Input, method.Output} {
				p.inline[m.Desc.FullName()] = uses[m.Desc.FullName()] == 1
			}
		}
	}
	return p
}

// gather collects a message and all messages within it, and counts their uses.
func (p *page) gather(m *protogen.Message, uses map[protoreflect.FullName]int) {
	if p.messages[name(m.Desc)] != nil || m.Desc.ParentFile().Package() != api {
		return
	}
	p.messages[name(m.Desc)] = m
	for _, f := range m.Fields {
		if spelling := f.Desc.JSONName(); spelling != string(f.Desc.Name()) {
			p.spelled[string(f.Desc.Name())] = spelling
		}
		if f.Desc.IsMap() {
			f = f.Message.Fields[1]
		}
		if f.Enum != nil {
			p.enums[name(f.Enum.Desc)] = f.Enum
		}
		if f.Message != nil {
			uses[f.Message.Desc.FullName()]++
			p.gather(f.Message, uses)
		}
	}
}

func (p *page) line(format string, args ...any)      { fmt.Fprintf(p, format+"\n", args...) }
func (p *page) paragraph(format string, args ...any) { p.line(format+"\n", args...) }

func (p *page) write() {
	p.line("%s", preamble)
	p.overview()
	p.paragraph("Also: [messages](#messages) that several calls use, and [enums](#enums).")
	for _, service := range p.services {
		p.paragraph("## %s\n\n%s", service.GoName, p.prose(service.Comments))
		for _, method := range service.Methods {
			p.method(method)
		}
	}
	p.paragraph("## Messages\n\nMessages that several calls use.")
	for _, key := range sorted(p.messages) {
		if m := p.messages[key]; !p.inline[m.Desc.FullName()] {
			p.paragraph("### %s", key)
			if told := p.prose(m.Comments); told != "" {
				p.paragraph("%s", told)
			}
			p.fields("field", m)
		}
	}
	p.paragraph("## Enums\n\nA field of these types has one of the listed values. A missing field has the first one.")
	for _, key := range sorted(p.enums) {
		p.enum(key, p.enums[key])
	}
}

// overview writes a table of all calls with the roles that may make them.
func (p *page) overview() {
	roles := []warrenv1.Role{
		warrenv1.Role_ROLE_VIEWER, warrenv1.Role_ROLE_OPERATOR, warrenv1.Role_ROLE_ADMIN,
		warrenv1.Role_ROLE_STACK_OPERATOR, warrenv1.Role_ROLE_STACK_DEPLOYER,
		warrenv1.Role_ROLE_AGENT, warrenv1.Role_ROLE_MANAGER, warrenv1.Role_ROLE_ANONYMOUS,
	}
	p.line("| call | viewer | operator | admin | stack-operator | stack-deployer | agent | manager | anyone |\n| --- | --- | --- | --- | --- | --- | --- | --- | --- |")
	for _, service := range p.services {
		for _, method := range service.Methods {
			declared := access.Declared(method.Desc)
			fmt.Fprintf(p, "| [%s](#%s)", call(method), anchor(call(method)))
			if declared.GetWrite() {
				p.WriteString(" ✎")
			}
			for _, role := range roles {
				switch {
				case !slices.Contains(declared.GetRoles(), role):
					p.WriteString(" | ")
				case declared.GetLocal():
					p.WriteString(" | local")
				default:
					p.WriteString(" | yes")
				}
			}
			p.line(" |")
		}
	}
	p.line("")
}

func (p *page) method(m *protogen.Method) {
	p.paragraph("### %s", call(m))
	p.paragraph("%s", p.prose(m.Comments))
	if line := exampleCall(m); line != "" {
		p.paragraph("    %s", line)
	}
	p.paragraph("%s", who(access.Declared(m.Desc)))
	request, response := "request", "response"
	if m.Desc.IsStreamingClient() {
		request = "request, a stream of"
	}
	if m.Desc.IsStreamingServer() {
		response = "response, a stream of"
	}
	p.body(request, m.Input)
	p.body(response, m.Output)
}

// body writes the fields of a request or a response, or a link to them.
func (p *page) body(title string, m *protogen.Message) {
	switch {
	case !p.inline[m.Desc.FullName()]:
		p.paragraph("%s: %s.", capital(title), link(m.Desc))
	case len(m.Fields) == 0:
		p.paragraph("%s: `{}`.", capital(title))
	default:
		p.fields(title, m)
	}
}

func (p *page) fields(title string, m *protogen.Message) {
	if len(m.Fields) == 0 {
		p.paragraph("It has no fields: `{}`.")
		return
	}
	p.line("| %s | type | |\n| --- | --- | --- |", title)
	for _, f := range m.Fields {
		told := p.words(f.Comments)
		if f.Desc.HasOptionalKeyword() {
			told += " A missing value is different from 0."
		}
		if options, is := f.Desc.Options().(*descriptorpb.FieldOptions); is && options.GetDebugRedact() {
			told += " A secret."
		}
		if rules := rulesOf(f.Desc); rules != "" {
			told += " *" + cell(rules) + "*"
		}
		p.line("| `%s` | %s | %s |", f.Desc.JSONName(), typeOf(f.Desc), strings.TrimSpace(told))
	}
	p.line("")
	for _, o := range m.Oneofs {
		if !o.Desc.IsSynthetic() {
			p.paragraph("%s", oneOf(o.Desc))
		}
	}
	for _, rule := range rulesOfMessage(m.Desc) {
		p.paragraph("*%s*", rule)
	}
}

func (p *page) enum(title string, e *protogen.Enum) {
	p.paragraph("### %s", title)
	if told := p.prose(e.Comments); told != "" {
		p.paragraph("%s", told)
	}
	p.line("| value | |\n| --- | --- |")
	for _, v := range e.Values {
		p.line("| `%s` | %s |", v.Desc.Name(), p.words(v.Comments))
	}
	p.line("")
}

// who returns a text about who may make a call, from where, and whether the call is audited.
func who(declared *warrenv1.Access) string {
	var roles []string
	for _, role := range declared.GetRoles() {
		roles = append(roles, cmp.Or(pki.RoleName(role), "anybody"))
	}
	told := "Callers: " + strings.Join(roles, ", ")
	switch {
	case declared.GetLocal():
		told += ", on the same machine, through its unix socket."
	case declared.GetHere():
		told += ". The manager that receives the call answers it, even if it is not the leader."
	default:
		told += "."
	}
	if declared.GetUninitialized() {
		told += " It also works before the cluster exists."
	}
	if declared.GetWrite() {
		told += " The audit log records it."
	}
	return told
}

// typeOf returns the JSON type of a field.
func typeOf(f protoreflect.FieldDescriptor) string {
	switch {
	case f.IsMap():
		return "map to " + typeOf(f.MapValue())
	case f.IsList():
		return "list of " + single(f)
	}
	return single(f)
}

func single(f protoreflect.FieldDescriptor) string {
	switch f.Kind() {
	case protoreflect.MessageKind:
		switch f.Message().FullName() {
		case "google.protobuf.Timestamp":
			return "time"
		case "google.protobuf.Duration":
			return "duration"
		}
		return link(f.Message())
	case protoreflect.EnumKind:
		return link(f.Enum())
	case protoreflect.StringKind:
		return "text"
	case protoreflect.BytesKind:
		return "bytes"
	case protoreflect.BoolKind:
		return "boolean"
	case protoreflect.Int64Kind, protoreflect.Uint64Kind:
		return "big number"
	default:
		return "number"
	}
}

// call returns the name of a method in URLs.
func call(m *protogen.Method) string { return m.Parent.GoName + "/" + m.GoName }

// name returns the name of a message or an enum without its package.
func name(d protoreflect.Descriptor) string {
	return strings.TrimPrefix(string(d.FullName()), string(api)+".")
}

func link(d protoreflect.Descriptor) string {
	return fmt.Sprintf("[%s](#%s)", name(d), anchor(name(d)))
}

// anchor returns the anchor that GitHub creates for a heading.
func anchor(heading string) string {
	return strings.NewReplacer("/", "", ".", "").Replace(strings.ToLower(heading))
}

func sorted[V any](m map[string]V) []string {
	var keys []string
	for key := range m {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}

var severalWords = regexp.MustCompile(`\b[a-z]+(_[a-z0-9]+)+\b`)

// prose returns the text of a comment. The text contains the JSON names of fields instead of the
// names in the proto file.
func (p *page) prose(c protogen.CommentSet) string {
	text := strings.ReplaceAll(strings.TrimSpace(string(c.Leading)), "\n ", "\n")
	text = severalWords.ReplaceAllStringFunc(text, func(word string) string {
		if spelling := p.spelled[word]; spelling != "" {
			return spelling
		}
		return word
	})
	return strings.ReplaceAll(text, "<", "&lt;")
}

// words returns the text of a comment in one line, for a cell of a table.
func (p *page) words(c protogen.CommentSet) string {
	text := cell(strings.Join(strings.Fields(p.prose(c)), " "))
	if text != "" && !strings.ContainsAny(text[len(text)-1:], ".!?:") {
		text += "."
	}
	return text
}

func cell(text string) string { return strings.ReplaceAll(text, "|", `\|`) }

func capital(text string) string { return strings.ToUpper(text[:1]) + text[1:] }
