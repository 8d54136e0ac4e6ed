package inputlimit

import (
	"fmt"
	"regexp"
	"regexp/syntax"
)

// Limits of regular expressions. Package regexp accepts expressions that need 128 MiB: it writes out
// each repetition, so that a{1000} has 1,000 steps.
const (
	maxPatternBytes = 4 << 10
	maxPatternSteps = 20_000
)

// Regexp is like regexp.Compile, but refuses expressions that need much memory.
func Regexp(pattern string) (*regexp.Regexp, error) {
	if len(pattern) > maxPatternBytes {
		return nil, TooLarge("the regular expression", maxPatternBytes)
	}
	parsed, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return nil, err
	}
	if steps(parsed) > maxPatternSteps {
		return nil, fmt.Errorf("the regular expression is %w: the limit is %d,000 characters when repetitions such as {100} are written out",
			ErrTooLarge, maxPatternSteps/1000)
	}
	return regexp.Compile(pattern)
}

// steps estimates the number of instructions of the compiled expression.
func steps(r *syntax.Regexp) int {
	if r.Op == syntax.OpLiteral {
		return len(r.Rune)
	}
	inner := 0
	for _, sub := range r.Sub {
		inner += steps(sub)
	}
	if r.Op == syntax.OpRepeat {
		inner *= max(r.Min, r.Max, 1)
	}
	return 1 + inner
}
