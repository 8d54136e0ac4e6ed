package stackdata

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/state"
	st "github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

type objects = []state.Object

// service returns a service of the stack shop, with a task on each of the nodes. A mount is SOURCE:TARGET,
// with the option ro, sub, files, none or command.
func service(name, nodes string, mounts ...string) objects {
	s, b := st.Replicated(name, uint32(len(strings.Fields(nodes)))), &warrenv1.ServiceBackup{Command: []string{"dump"}}
	s.Spec.Labels, s.Spec.Backup = map[string]string{specs.StackLabel: "shop"}, b
	for _, text := range mounts {
		words := strings.Split(text, ":")
		m := &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: words[0], Target: words[1], ReadOnly: slices.Contains(words, "ro")}
		if text[0] == '/' {
			m.Type = warrenv1.MountType_MOUNT_TYPE_BIND
		}
		if slices.Contains(words, "sub") {
			m.Volume = &warrenv1.VolumeMount{Subpath: "part"}
		}
		for word, list := range map[string]*[]string{"files": &b.FileMounts, "none": &b.SkippedMounts, "command": &b.CommandMounts} {
			if slices.Contains(words, word) {
				*list = append(*list, m.Target)
			}
		}
		s.Spec.Task.Container.Mounts = append(s.Spec.Task.Container.Mounts, m)
	}
	all := objects{s, st.Revision(s)}
	for i, node := range strings.Fields(nodes) {
		all = append(all, st.Task(fmt.Sprint(name, i+1), name, uint32(i+1), node, func(t *warrenv1.Task) { t.Status.NoImageVolumes = true }))
	}
	return all
}

func volume(stack, name string) objects {
	return objects{st.StackVolume(stack, name), st.Copy(name, "n1", "db.1")}
}

func TestDataOfStack(t *testing.T) {
	a, b := volume("shop", "a"), volume("shop", "b")
	options := func(kind string) objects {
		return objects{st.StackVolume("shop", "a", func(v *warrenv1.Volume) { v.Spec.Options = map[string]string{"type": kind, "device": "/srv/a"} })}
	}
	job := service("job", "", "a:/a")[0].(*warrenv1.Service).GetSpec()
	schedule := &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "job"}, Spec: &warrenv1.ScheduleSpec{
		Name: "job", Labels: job.GetLabels(), Action: &warrenv1.ScheduleSpec_Job{Job: job},
	}}
	for name, c := range map[string]struct {
		state         []objects
		want, warning string
	}{
		"unused volume":        {[]objects{a, volume("blog", "b"), volume("", "c")}, "[a] n1", ""},
		"external":             {[]objects{volume("", "a"), volume("", "b"), service("db", "n1", "a:/a", "b:/b:ro")}, "[a] n1", ""},
		"external subpath":     {[]objects{volume("", "a"), service("db", "n1", "a:/a:sub")}, "", "only to a subpath"},
		"scheduled job":        {[]objects{volume("", "a"), {schedule}}, "[a] n1", ""},
		"other stack":          {[]objects{volume("blog", "a"), service("db", "n1", "a:/a")}, "", "another stack"},
		"file server":          {[]objects{options("nfs"), service("db", "n1", "a:/a")}, "", "file server"},
		"bound volume":         {[]objects{options("none"), service("db", "n1", "a:/a")}, "[/srv/a] n1", ""},
		"anonymous":            {[]objects{service("db", "n1", ":/a")}, "", "anonymous volume at /a"},
		"mirror":               {[]objects{st.Mirrored("a", "n2", "n1"), service("db", "n2", "a:/a")}, "[a] n2", ""},
		"copies":               {[]objects{a, {st.Copy("a", "n2", "db.2")}}, "[a db.1] n1, [a db.2] n2", ""},
		"copies of a slot":     {[]objects{a, {st.Copy("a", "n2", "db.1")}}, "[a n1] n1, [a n2] n2", ""},
		"needed lost copy":     {[]objects{a, {st.Copy("a", "n3", "db.2")}}, "[a db.1] n1, [a db.2] n3", ""},
		"unused lost copy":     {[]objects{a, {st.Copy("a", "n3")}}, "[a] n1", "on node n3 is left out"},
		"marks":                {[]objects{a, b, service("db", "n1", "a:/a:files", "b:/b:none")}, "[a] n1 files, [b] n1 none", ""},
		"mark on subpath":      {[]objects{a, service("db", "n1", "a:/a:sub:none")}, "[a] n1", ""},
		"unmarked writer":      {[]objects{a, service("db", "n1", "a:/a"), service("web", "n1", "a:/a:none")}, "[a] n1", "has no effect"},
		"command":              {[]objects{a, b, service("db", "n1", "a:/a:command", "b:/b:command")}, "[a command] n1 command db1 volume a, b", ""},
		"command, no replicas": {[]objects{a, service("db", "", "a:/a:command")}, "[a] n1", ""},
		"command, no task":     {[]objects{a, service("db", "n1", "a:/a:command")[:2]}, "[a command] n1 command  volume a", ""},
		"command for each slot": {
			[]objects{volume("shop", "a1"), volume("shop", "a2"), volume("shop", "a3"), service("db", "n1 n1", "a{{.Task.Slot}}:/a:command")},
			"[a1 command] n1 command db1 volume a1, [a2 command] n1 command db2 volume a2, [a3] n1", "",
		},
		"paths":            {[]objects{service("db", "n1 n2", "/srv/:/a", "/opt:/b:ro", "/run/x:/c")}, "[/srv n1] n1, [/srv n2] n2", ""},
		"nested paths":     {[]objects{service("db", "n1", "/a/b:/b", "/a:/a:files", "/a-b:/c")}, "[/a] n1, [/a-b] n1", ""},
		"in skipped path":  {[]objects{service("db", "n1", "/a/b:/b", "/a:/a:none")}, "[/a] n1 none, [/a/b] n1", ""},
		"command for path": {[]objects{service("db", "n1", "/a:/a:command")}, "[/a] n1", "saved as files"},
		"keys of Warren":   {[]objects{service("db", "n1", "/var/lib:/a")}, "", "/var/lib is left out"},
	} {
		t.Run(name, func(t *testing.T) {
			down := st.Node("n3", func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN })
			parts, warnings := Of(st.New(t, append(slices.Concat(c.state...), st.Node("n1"), st.Node("n2"), down)...).Snapshot(), "shop")
			var lines []string
			for _, p := range parts {
				line := fmt.Sprint(p.Key, " ", p.GetNode())
				if p.GetMethod() != frozen {
					line += " " + texts.Enum(p.GetMethod())
				}
				if p.Data == nil {
					line += " " + p.Task.GetMeta().GetId() + " " + p.String()
				}
				if lines = append(lines, line); p.GetDataId() == "" {
					t.Errorf("%s has no data id", p)
				}
			}
			got, warned := strings.Join(lines, ", "), strings.Join(warnings, "\n")
			if got != c.want || !strings.Contains(warned, c.warning) || c.warning == "" && warned != "" {
				t.Errorf("got %q with warnings %q, want %q with %q", got, warned, c.want, c.warning)
			}
		})
	}
}

func TestRepositoryNamesAreSafeAndUnique(t *testing.T) {
	safe, seen := regexp.MustCompile(`^[a-z0-9][a-z0-9_.-]{0,99}$`), map[string]bool{}
	long := strings.Repeat("a", 200)
	for _, key := range [][]string{{"a-b"}, {"A-b"}, {"a.b"}, {"/a/b"}, {"a", "b"}, {"/ü"}, {"/_/.."}, {long}, {long + "b"}} {
		name := repositoryName(key)
		if !safe.MatchString(name) || seen[name] || (name == "a-b") != (key[0] == "a-b") {
			t.Errorf("%q has the repository %s", key, name)
		}
		seen[name] = true
	}
}
