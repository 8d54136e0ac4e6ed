package failure

import "errors"

// ExcerptError adds the last lines of a program's output to the errors of a command. The command prints
// them after these errors, also if it shows no progress.
type ExcerptError struct {
	// Title introduces the lines, or says why there are none.
	Title string
	Lines []string
}

// Error returns the title.
func (e *ExcerptError) Error() string { return e.Title }

// Excerpts returns the lines that a command prints for each ExcerptError that was joined into err.
func Excerpts(err error) (lines []string) {
	for _, e := range flatten(err) {
		if excerpt, is := errors.AsType[*ExcerptError](e); is {
			lines = append(lines, excerpt.Title)
			for _, line := range excerpt.Lines {
				lines = append(lines, "  | "+line)
			}
		}
	}
	return lines
}
