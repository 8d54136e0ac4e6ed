package reason

import (
	"fmt"
	"strings"
)

// Problem is a value in a request that cannot be accepted.
type Problem struct {
	// Rule identifies the kind of the problem in machine-readable form.
	Rule string
	// Field is the path of the value, such as spec.task.container.env[2]. It may be empty.
	Field string
	// Message says what is wrong with the value, and what to write instead.
	Message string
}

// NewProblem returns a problem. `path` contains the parts of the field's path; empty parts are
// ignored.
func NewProblem(rule, message string, path ...string) Problem {
	var field strings.Builder
	for _, part := range path {
		if part != "" && field.Len() > 0 {
			field.WriteByte('.')
		}
		field.WriteString(part)
	}
	return Problem{Rule: rule, Field: field.String(), Message: message}
}

// MaxProblems limits how many problems an error names.
const MaxProblems = 1000

// DescribeProblems returns the problems as one text for users.
func DescribeProblems(problems []Problem) string {
	if more := len(problems) - MaxProblems; more > 0 {
		return fmt.Sprintf("%s; and %d more", DescribeProblems(problems[:MaxProblems]), more)
	}
	texts := make([]string, 0, len(problems))
	for _, p := range problems {
		if p.Field != "" {
			texts = append(texts, p.Field+": "+p.Message)
		} else {
			texts = append(texts, p.Message)
		}
	}
	return strings.Join(texts, "; ")
}
