package inputlimit

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"text/template"
)

// The limits of all templates, in bytes. Templates with a short result, such as a tag of logs, have
// lower ones.
const (
	// MaxTemplateResult limits the result, because a template can contain a large config many times.
	MaxTemplateResult = 4 << 20
	// MaxTemplateWork limits the size of all texts together that functions receive and return.
	MaxTemplateWork = 32 << 20
)

// ErrTooMuchWork reports that a template has exceeded MaxWork.
var ErrTooMuchWork = fmt.Errorf("the result is too large: the limit is %d MiB for the texts that functions handle", MaxTemplateWork>>20)

// Package text/template has no limits: a few hundred bytes that double a text again and again fill the
// memory of a manager. Callers must refuse loops and recursion themselves.

// TemplateWork counts the bytes that the functions of one execution of a template receive and return.
type TemplateWork struct {
	// Left is the number of bytes that the functions may still handle.
	Left int
	// TooLarge is the error of all functions when no bytes are left.
	TooLarge error
}

// Add counts a number of bytes.
func (w *TemplateWork) Add(bytes int) error {
	if w.Left -= bytes; w.Left < 0 {
		return w.TooLarge
	}
	return nil
}

// Count counts the sizes of values as texts.
func (w *TemplateWork) Count(values ...any) error {
	for _, value := range values {
		text, ok := value.(string)
		if !ok {
			text = fmt.Sprint(value)
		}
		if err := w.Add(len(text)); err != nil {
			return err
		}
	}
	return nil
}

// Join is like strings.Join, but counts the result before it needs the memory.
func (w *TemplateWork) Join(texts []string, separator string) (string, error) {
	for _, text := range texts {
		if err := w.Add(len(text) + len(separator)); err != nil {
			return "", err
		}
	}
	return strings.Join(texts, separator), nil
}

// Split is like strings.Split, but counts the result before it needs the memory.
func (w *TemplateWork) Split(text, separator string) ([]string, error) {
	const stringHeaderBytes = 16
	if err := w.Add(len(text) + strings.Count(text, separator)*stringHeaderBytes); err != nil {
		return nil, err
	}
	return strings.Split(text, separator), nil
}

// Counted returns a function for templates that calls f, and counts the size of its operand.
func (w *TemplateWork) Counted(f func(string) string) func(string) (string, error) {
	return func(text string) (string, error) { return f(text), w.Count(text) }
}

// wideVerb matches the verbs of printf that can make a short text very long, or repeat an operand.
var wideVerb = regexp.MustCompile(`%[^a-zA-Z%]*([*\[]|\d{3})`)

// digits matches the widths and precisions in a format of printf, among other numbers.
var digits = regexp.MustCompile(`\d+`)

// WidePrintf is like the function printf of Functions, but also has large widths and indexes of operands.
// It counts the largest possible result before it needs the memory.
func (w *TemplateWork) WidePrintf(format string, values ...any) (string, error) {
	if !wideVerb.MatchString(strings.ReplaceAll(format, "%%", "")) {
		return w.printf(format, values...)
	}
	width := 0
	for _, text := range digits.FindAllString(format, -1) {
		n, _ := strconv.ParseInt(text, 10, 32) // the largest number if the text is too long
		width = max(width, int(n))
	}
	for _, value := range values {
		switch value := value.(type) {
		case string:
		case int: // a width for *
			width = max(width, min(value, math.MaxInt32), -max(value, -math.MaxInt32))
		default: // a width applies to each element of a list
			return "", w.TooLarge
		}
	}
	for range strings.Count(format, "%") {
		if err := cmp.Or(w.Add(width), w.Count(values...)); err != nil {
			return "", err
		}
	}
	return w.printf(format, values...)
}

func (w *TemplateWork) printf(format string, values ...any) (string, error) {
	if err := cmp.Or(w.Count(format), w.Count(values...)); err != nil {
		return "", err
	}
	result := fmt.Sprintf(format, values...)
	return result, w.Count(result)
}

// Functions returns replacements for those functions of text/template that create texts.
func (w *TemplateWork) Functions() template.FuncMap {
	limited := func(f func(...any) string) func(...any) (string, error) {
		return func(values ...any) (string, error) {
			if err := w.Count(values...); err != nil {
				return "", err
			}
			result := f(values...)
			return result, w.Count(result)
		}
	}
	return template.FuncMap{
		"print": limited(fmt.Sprint), "println": limited(fmt.Sprintln),
		"html": limited(template.HTMLEscaper), "js": limited(template.JSEscaper), "urlquery": limited(template.URLQueryEscaper),
		"printf": func(format string, values ...any) (string, error) {
			if wideVerb.MatchString(strings.ReplaceAll(format, "%%", "")) {
				return "", errors.New("printf supports at most 99 as width, and neither * nor [")
			}
			return w.printf(format, values...)
		},
	}
}

// TemplateText collects the result of a template.
type TemplateText struct {
	strings.Builder
	// Limit is the largest size of the result in bytes, and TooLarge is the error beyond it.
	Limit    int
	TooLarge error
}

// Write implements io.Writer.
func (t *TemplateText) Write(text []byte) (int, error) {
	if t.Len()+len(text) > t.Limit {
		return 0, t.TooLarge
	}
	return t.Builder.Write(text)
}
