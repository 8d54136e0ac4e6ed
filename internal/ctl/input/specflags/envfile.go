package specflags

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Environment returns the variables that files and flags define, as KEY=VALUE. Flags override files.
func Environment(files, flags []string) ([]string, error) {
	lines, err := readEnvFiles(files)
	if err != nil {
		return nil, err
	}
	spec := &warrenv1.ServiceSpec{}
	if err := Lookup("env").Set(spec, append(lines, flags...)...); err != nil {
		return nil, err
	}
	return spec.GetTask().GetContainer().GetEnv(), nil
}

// readEnvFiles returns the lines of files of environment variables, without comments and empty
// lines.
func readEnvFiles(files []string) ([]string, error) {
	var all []string
	for _, file := range files {
		content, err := readEnvFile(file)
		if err != nil {
			return nil, fmt.Errorf("--env-file: %w", err)
		}
		text := texts.Decode(content)
		if !strings.Contains(text, "\n") {
			text = strings.ReplaceAll(text, "\r", "\n") // the line ends of old Macs
		}
		for n, line := range strings.Split(text, "\n") {
			line = strings.TrimLeft(strings.TrimRight(line, "\r"), " \t")
			problem := envLineProblem(line)
			if problem != "" {
				return nil, fmt.Errorf("--env-file: %s line %d: %q %s", file, n+1, texts.Shorten(line, 100), problem)
			}
			if line != "" && line[0] != '#' {
				all = append(all, line)
			}
		}
	}
	return all, nil
}

// secondLine matches a carriage return that is followed by another variable or comment.
var secondLine = regexp.MustCompile(`\r\s*(#|[A-Za-z_][A-Za-z0-9_]*=)`)

// envLineProblem returns why a line of an env file cannot be read, or an empty string.
func envLineProblem(line string) string {
	key, _, _ := strings.Cut(line, "=")
	switch {
	case strings.Contains(line, "\ufeff"):
		return "contains a byte order mark, where a second file was appended: start a new line there"
	case secondLine.MatchString(line):
		return "contains a carriage return before another line: use the same line ends in the whole file"
	case line == "" || line[0] == '#':
		return ""
	case strings.IndexByte(line, 0) >= 0:
		return "contains a zero byte: convert the file to UTF-8"
	case key == "" || strings.ContainsAny(key, " \t"):
		return "is not KEY=VALUE"
	case !utf8.ValidString(line):
		return "is not UTF-8: convert the file"
	}
	return ""
}

// readEnvFile returns the content of a file, which may be as large as a request to the managers.
func readEnvFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return inputlimit.ReadAll(file, path, 4<<20)
}
