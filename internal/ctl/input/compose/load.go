package compose

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"
	"go.yaml.in/yaml/v4"
)

// fileNames are the names of Compose files, in the order in which `docker compose` prefers them.
var fileNames = []string{"compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"}

// stackName matches the names that DeployStackRequest accepts.
var stackName = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,61}$`)

// CheckStackName returns an error if no stack can have this name.
func CheckStackName(name string) error {
	if !stackName.MatchString(name) {
		return fmt.Errorf("%q is not the name of a stack: use at most 62 characters of a-z, 0-9, - and _, starting with a letter or digit", name)
	}
	return nil
}

// Load reads the files of a stack. If anything is wrong, it returns *Problems with all problems. If
// only single settings are wrong, it also returns the stack without them. The caller can then ask
// the managers what else would prevent a deploy, but must not deploy this stack.
func Load(ctx context.Context, o Options) (*Stack, error) {
	// compose-go logs warnings about variables and old keys. Load returns notes about them instead.
	logrus.SetOutput(io.Discard)

	r := newReader(o)
	main := r.main()
	var root *entry
	for _, f := range main {
		root = root.overridden(f.root)
	}
	var s *Stack
	readable := false
	if root != nil && !r.tooLarge() {
		r.complete(root)
		if project := r.project(ctx, main, root); project != nil {
			readable = len(r.problems) == 0 // otherwise parts of the files are missing in the stack
			s = r.convert(project, root)
		}
	}
	order := map[string]int{}
	for i, f := range main {
		order[f.name] = i - len(main)
	}
	byPosition := func(a, b Position) int {
		if a.File != b.File {
			return order[a.File] - order[b.File]
		}
		return a.Line - b.Line
	}
	if len(r.problems) > 0 {
		slices.SortStableFunc(r.problems, func(a, b Problem) int { return byPosition(a.Position, b.Position) })
		if !readable {
			s = nil
		}
		return s, &Problems{r.problems}
	}
	slices.SortStableFunc(r.notes, func(a, b Note) int { return byPosition(a.Position, b.Position) })
	s.Notes = joined(r.notes)
	return s, nil
}

// joined keeps only the first of the notes that have the same text for several lines of a file. The
// text of this note then contains their number. Large files often use the same variable or the same
// folder in many services.
func joined(notes []Note) (all []Note) {
	type kind struct{ file, key, text string }
	count := map[kind]int{}
	for _, n := range notes {
		count[kind{n.File, n.Key, n.Text}]++
	}
	for _, n := range notes {
		k := kind{n.File, n.Key, n.Text}
		if count[k] > 1 {
			n.Text += fmt.Sprintf(" (%d times)", count[k])
		}
		if count[k] > 0 {
			all = append(all, n)
		}
		count[k] = 0
	}
	return all
}

// main reads the files that the options name, and the files that belong to them.
func (r *reader) main() (files []*file) {
	names := r.options.Files
	if len(names) == 0 {
		for _, name := range fileNames {
			if isFile(r.abs(r.options.Dir, name)) {
				names = []string{name}
				break
			}
		}
		if len(names) == 0 {
			r.problem(Position{}, "there is no %s in %s: name the file with --compose-file", strings.Join(fileNames, ", "), r.options.Dir)
			return nil
		}
		for _, name := range fileNames {
			name = strings.Replace(name, ".y", ".override.y", 1)
			if isFile(r.abs(r.options.Dir, name)) {
				r.note(Position{File: name}, "", "the file is not read, because it often has settings for development: to use it, name both files with --compose-file")
			}
		}
	}
	r.dir = r.options.Dir
	if names[0] != "-" {
		r.dir = filepath.Dir(r.abs(r.options.Dir, names[0]))
	}
	envFiles := r.options.EnvFiles
	if len(envFiles) == 0 {
		envFiles = strings.FieldsFunc(r.variables["COMPOSE_ENV_FILES"], func(c rune) bool { return c == ',' })
	}
	if len(envFiles) > 0 {
		var paths []string
		for _, name := range envFiles {
			paths = append(paths, r.abs(r.options.Dir, name))
		}
		r.variables = r.readVariables(r.variables, paths...)
	} else if env := filepath.Join(r.dir, ".env"); r.isPresent(env) {
		r.variables = r.readVariables(r.variables, env)
	}
	if file := r.variables["COMPOSE_FILE"]; len(r.options.Files) == 0 && file != "" && filepath.Clean(file) != names[0] {
		r.note(Position{File: names[0]}, "COMPOSE_FILE", "only this file is read: to use the files in the variable COMPOSE_FILE, name them with --compose-file")
	}
	if r.options.Name != "" {
		r.variables["COMPOSE_PROJECT_NAME"] = r.options.Name
	}
	for _, name := range names {
		path := name
		if name != "-" {
			path = r.abs(r.options.Dir, name)
		}
		if f := r.read(name, path, r.dir, r.variables); f != nil && f.root != nil {
			files = append(files, f)
		}
	}
	return files
}

// profiles returns the active profiles. If the caller names none, they are in the variable
// COMPOSE_PROFILES, as for `docker compose`. If there are none at all, the profile with the empty name
// is active: files use it for services that run unless a profile is chosen.
func (r *reader) profiles() []string {
	if len(r.options.Profiles) > 0 {
		return r.options.Profiles
	}
	if all := strings.Fields(strings.ReplaceAll(r.variables["COMPOSE_PROFILES"], ",", " ")); len(all) > 0 {
		return all
	}
	return []string{""}
}

// project reads the files with compose-go. If the files have problems, they are read without the
// broken parts, to find what else is wrong.
func (r *reader) project(ctx context.Context, files []*file, root *entry) (project *types.Project) {
	name := r.options.Name
	if name == "" {
		if name, _ = root.at("name").string(); name == "" {
			name = loader.NormalizeProjectName(filepath.Base(r.dir))
		}
	}
	if err := CheckStackName(name); err != nil {
		r.problem(root.near("name"), "%s", err)
		return nil
	}
	var loaders []loader.ResourceLoader
	if r.converted && len(r.links) > 0 {
		copied, err := r.copyFiles()
		if err != nil {
			r.problem(Position{File: files[0].name}, "the included files cannot be copied for reading: %s", err)
			return nil
		}
		defer copied.remove()
		loaders = append(loaders, copied)
	}
	details := types.ConfigDetails{WorkingDir: r.dir, Environment: r.variables}
	for _, f := range files {
		content, err := f.content()
		if err != nil {
			r.problem(Position{File: f.name}, "%s", err)
			return nil
		}
		details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Filename: f.path, Content: content})
	}
	before := len(r.problems)
	defer func() {
		// compose-go expects files that its own validation has accepted. reader.validate reports
		// the same mistakes, but a merge can still lead to a type that compose-go does not expect.
		if problem := recover(); problem != nil && before == 0 {
			r.problem(Position{File: files[0].name}, "the merged files have a value of a wrong type: %v", problem)
		}
	}()
	project, err := loader.LoadWithContext(ctx, details, func(o *loader.Options) {
		o.SetProjectName(name, true)
		o.Profiles = r.profiles()
		o.MaxNodeVisits = mostValues
		o.ResourceLoaders = loaders
		o.SkipValidation = true // see reader.validate
		o.SkipConsistencyCheck = true
		o.SkipResolveEnvironment = true // see reader.resolve
		o.SkipResolveLabels = true
	})
	if err != nil {
		if before == 0 { // otherwise the error may be a consequence of the known problems
			at, text := r.locate(err, files, root)
			r.problem(at, "%s", text)
		}
		return nil
	}
	return project
}

// content returns the YAML text of the file, without the wrong parts that were removed.
func (f *file) content() ([]byte, error) {
	var all bytes.Buffer
	encoder := yaml.NewEncoder(&all)
	for _, document := range f.documents {
		protectValues(document)
		if err := encoder.Encode(document); err != nil {
			return nil, err
		}
	}
	return all.Bytes(), encoder.Close()
}

// protectValues chooses another style for the values that the encoder would change:
//   - A folded text (>) gets quotes. The encoder would add an empty line before each line that is
//     indented more (https://github.com/yaml/go-yaml/issues/337).
//   - A missing value in flow style, as in {FOO: }, gets the tag !!null. The encoder writes it in
//     quotes, so it would become an empty text.
func protectValues(n *yaml.Node) {
	if n.Style&yaml.FoldedStyle != 0 {
		n.Style = n.Style&^yaml.FoldedStyle | yaml.DoubleQuotedStyle
	}
	for _, child := range n.Content {
		if n.Style&yaml.FlowStyle != 0 && child.Tag == "!!null" && child.Value == "" {
			child.Style |= yaml.TaggedStyle
		}
		protectValues(child)
	}
}

// pathInError matches the path of a value in an error of compose-go, such as services.web.ports[0].
var pathInError = regexp.MustCompile(`\b(?:services|networks|volumes|secrets|configs)\.[^\s:'"\[]+`)

// entryInError matches the beginning of a path in the other form that compose-go uses, such as
// services[web].ports[0].
var entryInError = regexp.MustCompile(`\b(services|networks|volumes|secrets|configs)\[([^\]]+)\]`)

// nameInError matches the name of a service in an error of compose-go.
var nameInError = regexp.MustCompile(`service "([^"]+)"`)

// locate returns the position and the text of an error of compose-go. If the text does not name a
// value or a service, the position is only the first file.
func (r *reader) locate(err error, files []*file, root *entry) (Position, string) {
	text := strings.TrimPrefix(strings.Join(strings.Fields(err.Error()), " "), "decoding failed due to the following error(s): ")
	text = entryInError.ReplaceAllString(text, "$1.$2")
	at := Position{File: files[0].name}
	if path := pathInError.FindString(text); path != "" {
		at = root.near(strings.Split(path, ".")...)
	} else if match := nameInError.FindStringSubmatch(text); match != nil {
		at = root.near("services", match[1])
	}
	for _, f := range files {
		text = strings.ReplaceAll(text, f.path, f.name)
	}
	for _, f := range r.files {
		if f.copied != "" {
			text = strings.ReplaceAll(text, f.copied, f.name)
		}
	}
	return at, text
}

// resolve adds the variables of env_file to a service, and the labels of label_file. compose-go
// could do that too, but not with files in UTF-16, and without the position of an error.
func (r *reader) resolve(at *entry, c *types.ServiceConfig) {
	c.Environment = c.Environment.Resolve(r.variables.Resolve)
	vars := types.MappingWithEquals{}
	for _, f := range c.EnvFiles {
		if !bool(f.Required) && !r.isPresent(f.Path) {
			continue
		}
		found, err := r.env(f.Path, f.Format, func(name string) (string, bool) {
			if value, ok := r.variables[name]; ok {
				return value, true
			}
			if value := c.Environment[name]; value != nil {
				return *value, true
			}
			value := vars[name]
			if value == nil {
				return "", false
			}
			return *value, true
		})
		if err != nil {
			r.addEnvFileRemedy(err, f.Path)
			r.fileProblem(at.at("env_file").item(filepath.Base(f.Path)), err)
			continue
		}
		vars.OverrideBy(found.ToMappingWithEquals())
	}
	c.Environment, c.EnvFiles = vars.OverrideBy(c.Environment), nil

	labels := types.Mapping{}
	for _, path := range c.LabelFiles {
		found, err := r.env(path, dotenv.DotEnv, labels.Resolve)
		if err != nil {
			r.fileProblem(at.at("label_file").item(filepath.Base(path)), err)
			continue
		}
		maps.Copy(labels, found)
	}
	maps.Copy(labels, c.Labels)
	c.Labels, c.LabelFiles = types.Labels(labels), nil
}

// fileProblem reports a problem with a file of variables or labels. If the problem has no line in
// this file, the reported position is the line of the Compose file that names the file.
func (r *reader) fileProblem(named Position, err *envError) {
	if err.at.Line != 0 {
		r.problem(err.at, "%s", err.text)
		return
	}
	r.problem(named, "%s", fmt.Sprintf("%s: %s", err.at.File, err.text))
}
