package loops_test

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/cuemby/warren/internal/manager/loops"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/packaging/document"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

const architecturePage = "../../../ARCHITECTURE.md"

var update = flag.Bool("update", false, "write the table of control loops in ARCHITECTURE.md")

func TestControlLoopTableInArchitecturePage(t *testing.T) {
	text, err := os.ReadFile(architecturePage)
	if err != nil {
		t.Fatal(err)
	}
	want, err := document.Fill(string(text), "control loops", table())
	if err != nil {
		t.Fatal(err)
	}
	switch {
	case *update:
		if err := os.WriteFile(architecturePage, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	case string(text) != want:
		t.Error("the table of control loops in ARCHITECTURE.md is stale: run `make generate`")
	}
}

// table returns the control loops as a Markdown table.
func table() string {
	var b strings.Builder
	b.WriteString("| loop | decides | observes | writes |\n| --- | --- | --- | --- |\n")
	for _, l := range loops.New(loops.Dependencies{}) {
		d := l.Declare()
		var inputs, outputs []string
		for _, table := range d.Inputs {
			inputs = append(inputs, runner.TableName(table))
		}
		for _, o := range d.Outputs {
			name := runner.TableName(o.Table)
			if o.Create {
				outputs = append(outputs, "create "+name)
			}
			for _, path := range o.Update {
				outputs = append(outputs, "`"+name+"."+path+"`")
			}
			if o.Delete {
				outputs = append(outputs, "delete "+name)
			}
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", d.Name, d.Decides, strings.Join(inputs, ", "), strings.Join(outputs, ", "))
	}
	return b.String()
}

func TestControlLoopDeclarationsAreComplete(t *testing.T) {
	names := map[string]bool{}
	for _, l := range loops.New(loops.Dependencies{}) {
		d := l.Declare()
		if d.Name == "" || names[d.Name] || d.Decides == "" || len(d.Inputs) == 0 || len(d.Outputs) == 0 {
			t.Errorf("the declaration of loop %q is incomplete, or another loop has its name", d.Name)
		}
		names[d.Name] = true
		tables := map[statev1.Table]bool{}
		for _, o := range d.Outputs {
			if tables[o.Table] || !o.Create && !o.Delete && len(o.Update) == 0 {
				t.Errorf("%s: the output %s is declared twice or is empty", d.Name, runner.TableName(o.Table))
			}
			tables[o.Table] = true
			for _, path := range o.Update {
				if !exists(o.Table, path) {
					t.Errorf("%s: %s has no field %s", d.Name, runner.TableName(o.Table), path)
				}
			}
		}
	}
}

// exists reports whether the objects of a table have a field with this path.
func exists(table statev1.Table, path string) bool {
	object := (&statev1.Object{}).ProtoReflect().Descriptor()
	field := object.Fields().ByName(protoreflect.Name(runner.TableName(table)))
	for name := range strings.SplitSeq(path, ".") {
		if field == nil || field.Message() == nil {
			return false
		}
		field = field.Message().Fields().ByName(protoreflect.Name(name))
	}
	return field != nil
}
