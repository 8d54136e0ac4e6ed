package failure

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
)

// Violation is a field whose value a manager has refused.
type Violation struct {
	// Field is the path of the field, such as spec.task.container.env[2].
	Field string
	// Rule is the id of the rule that the value violates.
	Rule string
	// Text is what is wrong with the value.
	Text string
}

// Violations returns the fields of a request whose values a manager has refused. It returns nil if
// the error is not about such fields. It uses only the message type for violations, not the large
// library that checks the rules.
func Violations(err error) []Violation {
	var ce *connect.Error
	if !errors.As(err, &ce) {
		return nil
	}
	var all []Violation
	for _, detail := range ce.Details() {
		value, err := connectproto.UnmarshalErrorDetail(detail)
		if err != nil {
			continue
		}
		broken, ok := value.(*validate.Violations)
		if !ok {
			continue
		}
		for _, v := range broken.GetViolations() {
			all = append(all, Violation{fieldPath(v.GetField()), v.GetRuleId(), cmp.Or(v.GetMessage(), "violates the rule "+v.GetRuleId())})
		}
	}
	return all
}

// violations describes the fields that a manager has refused. It returns an empty string if the
// error is not about such fields.
func violations(ce *connect.Error, flagOf func(string) string) string {
	var said []string
	for _, v := range Violations(ce) {
		if name := cmp.Or(flagOf(v.Field), v.Field); name != "" {
			v.Text = name + ": " + v.Text
		}
		said = append(said, v.Text)
	}
	return strings.Join(said, "; ")
}

// fieldPath returns a path in its usual format: spec.task.container.env[2].
func fieldPath(p *validate.FieldPath) string {
	var b strings.Builder
	for i, e := range p.GetElements() {
		if i > 0 {
			b.WriteByte('.')
		}
		b.WriteString(e.GetFieldName())
		switch s := e.GetSubscript().(type) {
		case *validate.FieldPathElement_Index:
			fmt.Fprintf(&b, "[%d]", s.Index)
		case *validate.FieldPathElement_StringKey:
			fmt.Fprintf(&b, "[%s]", strconv.Quote(s.StringKey))
		case *validate.FieldPathElement_IntKey:
			fmt.Fprintf(&b, "[%d]", s.IntKey)
		case *validate.FieldPathElement_UintKey:
			fmt.Fprintf(&b, "[%d]", s.UintKey)
		case *validate.FieldPathElement_BoolKey:
			fmt.Fprintf(&b, "[%t]", s.BoolKey)
		}
	}
	return b.String()
}
