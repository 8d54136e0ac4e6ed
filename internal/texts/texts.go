// Package texts forms the parts of messages that people read: counts, names of enum values, lines of a program's
// output, and texts that are cut to a limit.
package texts

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// Enum returns the name of an enum value as people read it: start-first for UPDATE_ORDER_START_FIRST.
func Enum(e protoreflect.Enum) string {
	values := e.Descriptor().Values()
	value := values.ByNumber(e.Number())
	if value == nil {
		return strconv.Itoa(int(e.Number())) // a newer program has sent it
	}
	// The value 0 of every enum of Warren's API is PREFIX_UNSPECIFIED.
	prefix := strings.TrimSuffix(string(values.ByNumber(0).Name()), "UNSPECIFIED")
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(string(value.Name()), prefix)), "_", "-")
}

// Plural returns a count with its noun: "1 task", "3 tasks".
func Plural[N int | uint32 | uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return strconv.FormatInt(int64(n), 10) + " " + noun + "s"
}

// digest matches a complete image digest in the format of registries. The part in parentheses is the
// part that ShortDigests keeps.
var digest = regexp.MustCompile(`\b(sha256:[0-9a-f]{12})[0-9a-f]{52}\b`)

// ShortDigests shortens every image digest in a text for people to twelve hexadecimal digits, which
// are enough to recognize an image.
func ShortDigests(text string) string {
	if !strings.Contains(text, "sha256:") { // much faster than the regular expression
		return text
	}
	return digest.ReplaceAllString(text, "$1")
}

// Distance returns how many bytes must be added, removed or replaced to change a into b (the
// Levenshtein distance).
func Distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			replaced := diagonal
			if a[i] != b[j] {
				replaced++
			}
			diagonal = row[j+1]
			row[j+1] = min(replaced, diagonal+1, row[j]+1)
		}
	}
	return row[len(b)]
}

// WithPrefix returns the prefix and the text, or "" if the text is empty: WithPrefix(": ", reason),
// WithPrefix(" by ", user).
func WithPrefix(prefix, text string) string {
	if text == "" {
		return ""
	}
	return prefix + text
}

// FirstLine skips empty and blank lines. It returns the first other line of a text, without spaces
// at its ends.
func FirstLine(text string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(text), "\n")
	return strings.TrimSpace(line)
}

// LastLine skips empty and blank lines. It returns the last other line of a text, without spaces at
// its ends.
func LastLine(text string) string {
	text = strings.TrimSpace(text)
	return strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:])
}

const ellipsis = "…"

// Shorten returns the text if it has at most `limit` bytes. Otherwise it returns the start of the
// text and an ellipsis, together at most `limit` bytes. It replaces invalid bytes, as Head does.
func Shorten(text string, limit int) string {
	text = valid(text)
	if len(text) <= limit {
		return text
	}
	return Head(text, limit-len(ellipsis)) + ellipsis
}

// Head returns the start of a text: as many characters as fit into `limit` bytes. It replaces
// invalid bytes, because protobuf can neither store nor send a message with invalid text.
func Head(text string, limit int) string {
	text = valid(text)
	if len(text) <= limit {
		return text
	}
	end := max(0, limit)
	for end > 0 && !utf8.RuneStart(text[end]) {
		end--
	}
	return text[:end]
}

// Tail returns the end of a text: as many characters as fit into `limit` bytes. It replaces invalid
// bytes, as Head does.
func Tail(text string, limit int) string {
	text = valid(text)
	if len(text) <= limit {
		return text
	}
	start := len(text) - max(0, limit)
	for start < len(text) && !utf8.RuneStart(text[start]) {
		start++
	}
	return text[start:]
}

func valid(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }

// Time returns a time as messages write it: 2026-01-31 17:05:00 UTC.
func Time(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

// Age returns a duration in its largest unit that is exact enough for people: "90 seconds", "3 hours".
func Age(d time.Duration) string {
	const day = 24 * time.Hour
	unit, name := time.Second, "second"
	switch {
	case d >= 2*day:
		unit, name = day, "day"
	case d >= 2*time.Hour:
		unit, name = time.Hour, "hour"
	case d >= 2*time.Minute:
		unit, name = time.Minute, "minute"
	}
	return Plural(int(max(d, 0).Round(unit)/unit), name)
}

// Seconds formats a response time, such as "80 ms" or "2.4 s".
func Seconds(s float64) string {
	if s < 1 {
		return fmt.Sprintf("%.0f ms", math.Ceil(1000*s))
	}
	return fmt.Sprintf("%.1f s", s)
}
