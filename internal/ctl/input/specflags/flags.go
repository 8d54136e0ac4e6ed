package specflags

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// flags contains the flags of all fields for one command. The parser of the command line reads
// flags from structs, so newFlags builds a struct with a field for each flag.
type flags struct {
	Fields  any      `embed:""`
	EnvFile []string `sep:"none" group:"Container" help:"File of environment variables, one KEY=VALUE on each line." placeholder:"PATH"`

	options []option // in the order of the struct's fields
	hosts   []string // see AddHosts
}

// AddHost is the name of the flag that adds a line to /etc/hosts, as in `docker run`. `docker
// service create` calls it --host, but all commands already use --host for the addresses of
// managers.
const AddHost = "add-host"

// AddHosts adds the values of --host that are lines for /etc/hosts, not addresses of managers.
func (f *flags) AddHosts(lines []string) { f.hosts = lines }

// option is one flag of a field.
type option struct {
	*Field
	name, aliases, short, value, help string
	// change converts the values of the flag to a change of the field.
	change func(values []string) Change
}

func newFlags(command string) flags {
	f := flags{}
	var structFields []reflect.StructField
	for _, g := range groups {
		if g.Services && command != forCreate && command != forUpdate {
			continue
		}
		for _, field := range g.Fields {
			for _, o := range field.options(command) {
				if slices.ContainsFunc(f.options, func(other option) bool { return other.name == o.name }) {
					continue // another option of --log-opt
				}
				f.options = append(f.options, o)
				structFields = append(structFields, reflect.StructField{
					Name: "F" + strconv.Itoa(len(structFields)), Type: o.flagType(), Tag: o.tag(g.Title),
				})
			}
		}
	}
	f.Fields = reflect.New(reflect.StructOf(structFields)).Interface()
	return f
}

func set(values []string) Change { return Change{Set: values} }

// The names of the commands in Field.Only.
const (
	forCreate = "create"
	forUpdate = "update"
	forJob    = "job"
	forRun    = "run"
	// forJobUpdate stands for `schedule update`, which changes a job with the flags of `job run`.
	forJobUpdate = "job-update"
)

// This method reports whether a command has the flags of the field.
func (f *Field) in(command string) bool {
	if command == forJobUpdate {
		return f.in(forJob) && f.Path != "name" || f.in(forUpdate) && !f.in(forCreate)
	}
	return f.Flag != "" && (f.Only == "" || slices.Contains(strings.Split(f.Only, ","), command))
}

// options returns the flags that a command has for the field.
func (f *Field) options(command string) (all []option) {
	if !f.in(command) {
		return nil
	}
	name, _, _ := strings.Cut(f.Flag, " ")
	usual, aliases := name, f.Aliases
	if f.Create != "" {
		usual = f.Create
	}
	if (command == forJob || command == forJobUpdate) && f.Job != "" {
		usual, aliases = f.Job, name
	}
	own := option{Field: f, name: usual, aliases: aliases, short: f.Short, value: f.Value, help: f.Help, change: set}
	if f.Item == "" || command != forUpdate && command != forJobUpdate {
		return []option{own}
	}
	add := option{
		Field: f, name: name + "-add", value: f.Value, help: "Add or change " + f.Item,
		change: func(values []string) Change { return Change{Add: values} },
	}
	if f.Replaces {
		own.help += fmt.Sprintf(". This flag replaces all current values of --%[1]s. To keep them, use --%[1]s-add", name)
		all = append(all, own)
	} else {
		add.aliases, add.short = usual, f.Short
	}
	return append(all, add, option{
		Field: f, name: name + "-rm", value: f.Key, help: "Remove " + f.Item,
		change: func(values []string) Change { return Change{Remove: values} },
	})
}

// flagType returns the type of the flag's value. A nil value means that the flag was not given.
func (o option) flagType() reflect.Type {
	path := o.descriptors()
	switch fd, k := path[len(path)-1], o.kindOf(); {
	case (fd.IsList() || fd.IsMap()) && k.split == nil, strings.Contains(o.Flag, " "):
		return reflect.TypeFor[[]string]()
	case k.flag != nil:
		return k.flag
	}
	return reflect.TypeFor[*string]()
}

func (o option) tag(group string) reflect.StructTag {
	tag := []string{`sep:"none"`}
	for _, part := range [][2]string{
		{"name", o.name}, {"aliases", o.aliases}, {"short", o.short}, {"group", group}, {"placeholder", o.value}, {"help", o.help + "."}, {"complete", o.Complete}, {"values", strings.Join(o.kindOf().words, ",")},
	} {
		if part[1] != "" {
			tag = append(tag, part[0]+":"+strconv.Quote(part[1]))
		}
	}
	return reflect.StructTag(strings.Join(tag, " "))
}

// changes contains the changes that a command line makes to fields.
type changes map[*Field]Change

// given returns the changes of the flags that were given on the command line.
func (f *flags) given() (changes, error) {
	all := changes{}
	values := reflect.ValueOf(f.Fields).Elem()
	for i, o := range f.options {
		v := values.Field(i)
		if v.IsNil() {
			continue
		}
		texts, isList := reflect.TypeAssert[[]string](v)
		if !isList {
			texts = []string{fmt.Sprint(v.Elem().Interface())}
		}
		if strings.Contains(o.Flag, " ") {
			all.logOptions(texts)
			continue
		}
		c, one := all[o.Field], o.change(texts)
		all[o.Field] = Change{append(c.Set, one.Set...), append(c.Add, one.Add...), append(c.Remove, one.Remove...)}
	}
	if len(f.hosts) > 0 {
		hosts := all[Lookup("host")]
		hosts.Add = append(hosts.Add, f.hosts...)
		all[Lookup("host")] = hosts
	}
	files, err := readEnvFiles(f.EnvFile)
	if err != nil {
		return nil, err
	}
	if files != nil { // flags override files, so they come last
		env := all[Lookup("env")]
		all[Lookup("env")] = Change{Add: slices.Concat(files, env.Set, env.Add), Remove: env.Remove}
	}
	return all, nil
}

// logOptions processes the KEY=VALUE values of --log-opt.
func (c changes) logOptions(texts []string) {
	for _, text := range texts {
		key, value, _ := strings.Cut(text, "=")
		if f := LogOption(key); f.Flag != "log-opt" {
			c[f] = Change{Set: []string{value}}
		} else {
			c[f] = Change{Add: append(c[f].Add, text)}
		}
	}
}

// apply changes a service as the flags on the command line say.
func (f *flags) apply(spec *warrenv1.ServiceSpec) error {
	given, err := f.given()
	if err != nil {
		return err
	}
	if err := prepareHealth(spec, given); err != nil {
		return err
	}
	for _, field := range fields {
		if c, ok := given[field]; ok {
			if err := field.change(spec, c); err != nil {
				return err
			}
		}
	}
	if err := finishHealth(spec, given); err != nil {
		return err
	}
	if err := finishStrategy(spec, given); err != nil {
		return err
	}
	return finishJob(spec, given)
}

// Create has the flags of `service create` that define the service's spec.
type Create struct{ flags }

// NewCreate returns the flags of `service create`.
func NewCreate() Create { return Create{newFlags(forCreate)} }

// Spec returns the spec that the flags describe. args replace the arguments of the image, unless
// args is empty. The name in the spec is empty if the user gave none.
func (c *Create) Spec(image string, args []string) (*warrenv1.ServiceSpec, error) {
	spec := &warrenv1.ServiceSpec{
		Mode: &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{Replicas: 1}},
		Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: image, Args: args}},
	}
	if err := c.apply(spec); err != nil {
		return nil, err
	}
	return spec, check(nil, spec)
}

// Update has the flags of `service update` that change the spec.
type Update struct {
	flags
	Force bool `help:"Replace all tasks, even if nothing changes. Use this to restart the service."`
}

// NewUpdate returns the flags, ready for the parser of the command line.
func NewUpdate() Update { return Update{flags: newFlags(forUpdate)} }

// Image returns the value of --image; nil if it was not given.
func (f *flags) Image() *string {
	at := slices.IndexFunc(f.options, func(o option) bool { return o.name == "image" })
	return reflect.ValueOf(f.Fields).Elem().Field(at).Interface().(*string)
}

// SetsTask reports whether a flag sets a field of the tasks' template, even to its current value.
func (f *flags) SetsTask() bool {
	values := reflect.ValueOf(f.Fields).Elem()
	for i, o := range f.options {
		if strings.HasPrefix(o.Path, "task.") && !values.Field(i).IsNil() {
			return true
		}
	}
	return len(f.EnvFile)+len(f.hosts) > 0
}

// Apply changes a spec as the flags on the command line say. It changes nothing else.
func (u *Update) Apply(spec *warrenv1.ServiceSpec) error {
	if u.Force {
		if spec.GetTask() == nil {
			spec.Task = &warrenv1.TaskSpec{}
		}
		spec.Task.Force++
	}
	return u.update(spec)
}

func (f *flags) update(spec *warrenv1.ServiceSpec) error {
	before := proto.CloneOf(spec)
	if spec.GetTask() == nil {
		spec.Task = &warrenv1.TaskSpec{}
	}
	if spec.GetTask().GetContainer() == nil {
		spec.Task.Container = &warrenv1.ContainerSpec{}
	}
	if err := f.apply(spec); err != nil {
		return err
	}
	forgetRemovedMounts(spec)
	return check(before, spec)
}

// check refuses new values that cannot work on any node, and names their flags.
func check(before, spec *warrenv1.ServiceSpec) error {
	if e := inputlimit.FindExcess(spec); e != nil {
		return errors.New(FlagOf("spec."+e.Field) + ": " + e.Text())
	}
	var wrong []string
	for _, p := range specs.CheckChange(before, spec) {
		wrong = append(wrong, FlagOf("spec."+p.Field)+": "+p.Message)
	}
	if len(wrong) > 0 {
		return errors.New(strings.Join(wrong, "; "))
	}
	return nil
}
