package compose

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/interpolation"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/cuemby/warren/internal/texts"
)

// These limits keep a file from using much time or memory. A service usually has 30 to 60 values,
// and a stack has at most 1,000 services.
const (
	mostBytes  = 4 << 20
	mostValues = 200_000
	mostFiles  = 200
	// mostText limits all texts together, after aliases and variables are replaced.
	mostText = 32 << 20
	// mostMarks limits the characters in a file that can start a value. The parser of YAML creates all
	// values before they can be counted, and needs 200 bytes for each.
	mostMarks = 2 * mostValues
)

// reader reads the files of a stack, and collects what is wrong with them. compose-go reads the
// same files again, but it stops at the first problem and does not know the lines.
type reader struct {
	options Options
	// dir is the directory of the first file. Relative paths start there.
	dir string
	// variables replace ${NAME} in the files.
	variables types.Mapping
	casts     []cast

	problems []Problem
	notes    []Note
	noted    map[Note]bool
	broken   map[Position]bool   // lines with a problem
	unset    map[Position]string // the variable without a value that a line uses, such as $A or ${A}
	values   int                 // the number of values so far
	textSize int                 // the bytes of all texts so far: see mostText
	files    map[string]*file
	links    []link // between the files

	// converted is set if compose-go would misread one of the files, because of its encoding, its line
	// ends, or a date that is not in quotes.
	converted bool
}

// file is one Compose file.
type file struct {
	name      string // as in messages
	path      string
	dir       string // relative paths start there
	variables types.Mapping
	documents []*yaml.Node
	root      *entry
	copied    string // the path of the copy for compose-go; see copies
}

// cast converts the text of a value to the type that its key needs, such as a number.
type cast struct {
	pattern []string
	convert interpolation.Cast
}

// problem adds a problem. Only the first problem of a line counts, because it may cause the other
// problems.
func (r *reader) problem(at Position, format string, args ...any) {
	if r.broken[at] {
		return
	}
	if at.Line != 0 {
		r.broken[at] = true
	}
	text := fmt.Sprintf(format, args...)
	if variable := r.unset[at]; variable != "" {
		text += fmt.Sprintf(" (the variable %s is not set)", strings.Trim(variable, "${}"))
	}
	r.problems = append(r.problems, Problem{at, text})
}

// tooLarge reports whether the files have passed one of the limits for all files together.
func (r *reader) tooLarge() bool { return r.values > mostValues || r.textSize > mostText }

// tooMuchText is the problem of files that have passed the limit mostText.
var tooMuchText = fmt.Sprintf("the files have more than %d MiB of text, if each alias and variable counts as often as it is used: "+
	"put large values into configs, or deploy several stacks", mostText>>20)

// counted returns a function that looks up variables and counts their values. Beyond the limit, all values
// are empty, so that the text does not grow further.
func (r *reader) counted(lookup func(string) (string, bool)) func(string) (string, bool) {
	return func(name string) (string, bool) {
		value, ok := lookup(name)
		if r.textSize += len(value); r.textSize > mostText {
			return "", ok
		}
		return value, ok
	}
}

func (r *reader) note(at Position, key, format string, args ...any) {
	r.addNote(Note{Position: at, Key: key, Text: fmt.Sprintf(format, args...)})
}

func (r *reader) addNote(n Note) {
	if !r.noted[n] {
		r.notes, r.noted[n] = append(r.notes, n), true
	}
}

// newReader reads the variables: those of the caller, and those of .env or Options.EnvFiles.
func newReader(o Options) *reader {
	r := &reader{
		options: o, variables: types.NewMapping(o.Env), files: map[string]*file{},
		noted: map[Note]bool{}, broken: map[Position]bool{}, unset: map[Position]string{},
	}
	for pattern, convert := range loader.ToOptions(&types.ConfigDetails{}, nil).Interpolate.TypeCastMapping {
		r.casts = append(r.casts, cast{pattern.Parts(), convert})
	}
	if o.Unavailable == nil {
		r.options.Unavailable = func(string) (string, bool) { return "", false }
	}
	if r.options.Dir == "" {
		r.options.Dir = "."
	}
	if dir, err := filepath.Abs(r.options.Dir); err == nil {
		r.options.Dir = dir
	}
	return r
}

func (r *reader) abs(dir, path string) string {
	if filepath.IsAbs(path) {
		return filepath.Clean(path)
	}
	return filepath.Join(dir, path)
}

// relative returns a path relative to Options.Dir. It does not change paths outside this directory.
func (r *reader) relative(path string) string {
	if short, err := filepath.Rel(r.options.Dir, path); err == nil && filepath.IsLocal(short) {
		return short
	}
	return path
}

// text returns the content of a text file in UTF-8, with \n at the end of lines.
func (r *reader) text(path string) (string, error) {
	var content []byte
	var err error
	if path == "-" {
		if r.options.Stdin == nil {
			return "", errors.New("there is no standard input")
		}
		content, err = io.ReadAll(io.LimitReader(r.options.Stdin, mostBytes+1))
	} else {
		content, err = r.readFile(path, mostBytes)
	}
	if err != nil {
		return "", err
	}
	if len(content) > mostBytes {
		return "", fmt.Errorf("the file is too large: the limit is %d MiB", mostBytes>>20)
	}
	text := texts.Decode(content)
	switch {
	case strings.IndexByte(text, 0) >= 0:
		return "", errors.New("the file is not text in UTF-8: save it as UTF-8")
	case !utf8.ValidString(text):
		before := text[:strings.IndexFunc(text, func(c rune) bool { return c == utf8.RuneError })]
		return "", fmt.Errorf("line %d contains characters that are not UTF-8: save the file as UTF-8", strings.Count(before, "\n")+1)
	}
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text)
	r.converted = r.converted || text != string(content)
	return text, nil
}

// readFile reads a regular file of at most limit bytes. For larger ones it returns limit+1 bytes.
func (r *reader) readFile(path string, limit int64) ([]byte, error) {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil, errors.New(r.missing(path, didYouMean(filepath.Base(path), filesIn(filepath.Dir(path)))))
	case err != nil:
		return nil, errors.Unwrap(err)
	case info.IsDir():
		return nil, errors.New("this is a directory, not a file")
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(io.LimitReader(f, limit+1))
}

// missing returns the problem of a file that does not exist. `advice` continues the usual text.
func (r *reader) missing(path, advice string) string {
	if why, _ := r.options.Unavailable(path); why != "" {
		return "the file " + why
	}
	return "the file does not exist" + advice
}

// isPresent reports whether an optional file must be read.
func (r *reader) isPresent(path string) bool {
	if isFile(path) {
		return true
	}
	why, meant := r.options.Unavailable(path)
	if why != "" && !meant {
		r.addNote(Note{Position: Position{File: r.relative(path)}, Text: "the optional file is not read, because it " + why, Warning: true})
	}
	return meant
}

// filesIn returns the names of the files in a folder, or none if the folder cannot be read.
func filesIn(dir string) (names []string) {
	entries, _ := os.ReadDir(dir) // the names are only additional information
	for _, e := range entries {
		if !e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names
}

// readVariables returns the given variables together with those of the files. The given values have
// priority. If several files have a variable, the last file has priority, as for `docker compose`.
func (r *reader) readVariables(given types.Mapping, paths ...string) types.Mapping {
	all := types.Mapping{}
	for _, path := range paths {
		found, err := r.env(path, "", func(name string) (string, bool) {
			if value, ok := given.Resolve(name); ok {
				return value, true
			}
			return all.Resolve(name)
		})
		if err != nil {
			r.problem(err.at, "%s", err.text)
		}
		maps.Copy(all, found)
	}
	maps.Copy(all, given)
	return all
}

// envError is a problem with a file of variables.
type envError struct {
	at   Position
	text string
}

var lineOfError = regexp.MustCompile(`^line (\d+):? `)

// env reads a file of variables: .env, or a file that the key env_file names.
func (r *reader) env(path, format string, lookup dotenv.LookupFn) (types.Mapping, *envError) {
	at := Position{File: r.relative(path)}
	text, err := r.text(path)
	if err != nil {
		return nil, &envError{at, err.Error()}
	}
	found := types.Mapping{}
	switch format {
	case "", dotenv.DotEnv:
		missing := map[string]bool{}
		// Without the line break, the library would read a name at the end of the file as a value.
		err = dotenv.ParseWithFormat(strings.NewReader(text+"\n"), "", found, r.counted(func(name string) (string, bool) {
			value, ok := lookup(name)
			if missing[name] = !ok; !ok {
				value, ok = found[name] // an earlier line
			}
			return value, ok
		}), dotenv.DotEnv)
		err = errors.Unwrap(err) // without the name of the file
		r.noteUnset(at.File, text, found, missing)
	case "raw": // values stay as they are
		for line := range strings.SplitSeq(text, "\n") {
			key, value, ok := strings.Cut(line, "=")
			if key = strings.TrimSpace(key); key == "" || strings.HasPrefix(key, "#") {
				continue
			}
			if !ok { // the name alone takes the value from the variables of the caller
				value, ok = lookup(key)
			}
			if ok {
				found[key] = value
			}
		}
	default:
		return nil, &envError{at, fmt.Sprintf("%q is not a format of env files: remove it, or write raw", format)}
	}
	if r.textSize += len(text); r.textSize > mostText {
		return nil, &envError{at, tooMuchText}
	}
	if err != nil {
		problem := err.Error()
		if match := lineOfError.FindStringSubmatch(problem); match != nil {
			_, _ = fmt.Sscan(match[1], &at.Line)
			problem = strings.TrimPrefix(problem, match[0])
		}
		if r.options.FromGit {
			problem = "this line or an earlier one is not valid; check the quotes and dollar signs"
		}
		return nil, &envError{at, problem + ": write KEY=VALUE on each line"}
	}
	return found, nil
}

// noteUnset adds a note for each use of a variable without a value in a file of variables. The text
// may not be meant as a variable: if a password contains a dollar sign, the text after the sign
// looks like a variable, and the password loses its end. `docker stack deploy` does not replace
// variables in these files, so users do not expect this.
func (r *reader) noteUnset(file, text string, found types.Mapping, missing map[string]bool) {
	for i, line := range strings.Split(text, "\n") {
		if _, value, _ := strings.Cut(line, "="); strings.HasPrefix(strings.TrimSpace(line), "#") || strings.HasPrefix(value, "'") {
			continue
		}
		for _, match := range plainVariable.FindAllStringSubmatch(line, -1) {
			name := match[1] + match[2]
			if _, set := found[name]; !missing[name] || set {
				continue
			}
			if r.options.FromGit {
				r.note(Position{file, i + 1}, "", "the line uses a variable that is not set: set it, or write $$ if the value contains a dollar sign")
				continue
			}
			r.note(Position{file, i + 1}, name, "the variable %s is not set, so it is empty here: set it, or write $%s if the value contains a dollar sign", name, match[0])
		}
	}
}

// read parses a Compose file and the files that it includes or extends. It returns nil if the file
// cannot be read.
func (r *reader) read(name, path, dir string, variables types.Mapping) *file {
	if f := r.files[path]; f != nil {
		return f
	}
	f := &file{name: name, path: path, dir: dir, variables: variables}
	r.files[path] = f
	start := Position{File: name}
	if len(r.files) > mostFiles {
		r.problem(start, "the stack has more than %d files", mostFiles)
		return nil
	}
	text, err := r.text(path)
	if err != nil {
		r.problem(start, "%s", err)
		return nil
	}
	marks := 0
	for _, mark := range []string{",", ":", "- ", "-\n", "-\t", "?", "[", "{"} {
		marks += strings.Count(text, mark)
	}
	if marks > mostMarks {
		r.problem(start, "the file has too many values: the limit is %d commas, colons, dashes and brackets", mostMarks)
		return nil
	}
	decoder := yaml.NewDecoder(strings.NewReader(text))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			r.syntax(f, text, err)
			return nil
		}
		if len(document.Content) == 0 {
			continue
		}
		f.documents = append(f.documents, &document)
		b := builder{reader: r, file: f}
		if root := b.build(document.Content[0], &document, nil); root != nil {
			f.root = root.over(f.root)
		}
		if r.tooLarge() {
			return nil
		}
	}
	if f.root == nil || f.root.keys == nil {
		r.problem(start, "the file contains no services: write them below the key services")
		return nil
	}
	r.limitSteps(f)
	r.validate(f)
	r.references(f)
	return f
}

// specialSpaces are spaces that websites and word processors use, but YAML does not know.
const specialSpaces = "\u00a0\u2002\u2003\u2009\u202f\u3000\u200b"

var lineOfSyntax = regexp.MustCompile(`line (\d+)(?:, column \d+)?:?\s*`)

// syntax reports a file that is not YAML.
func (r *reader) syntax(f *file, text string, err error) {
	at := Position{File: f.name, Line: 1}
	problem := strings.TrimPrefix(err.Error(), "yaml: ")
	if match := lineOfSyntax.FindStringSubmatch(problem); match != nil {
		_, _ = fmt.Sscan(match[1], &at.Line)
		problem = strings.Replace(problem, match[0], "", 1)
	}
	// The parser often finds the mistake a line or more later. Tabs and special spaces, which look like
	// normal ones, are the most frequent causes.
	for i, line := range strings.Split(text, "\n") {
		indent := line[:len(line)-len(strings.TrimLeft(line, " \t"+specialSpaces))]
		near := i+1 >= at.Line-1 && i+1 <= at.Line+1
		switch {
		case strings.Contains(indent, "\t"):
			r.problem(Position{f.name, i + 1}, "the line is indented with a tab, which YAML forbids: use spaces")
			return
		case strings.ContainsAny(indent, specialSpaces), near && strings.ContainsAny(line, specialSpaces):
			r.problem(Position{f.name, i + 1}, "the line contains a special space character: use normal spaces")
			return
		}
	}
	r.problem(at, "this is not valid YAML: %s", problem)
}
