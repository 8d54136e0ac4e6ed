package catalog

import (
	"net/netip"
	"slices"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// hostnameWorld is a catalog with tasks on other nodes. Each task is known by the last byte of its address.
type hostnameWorld struct {
	*Catalog
	t *testing.T
}

func newHostnameWorld(t *testing.T) hostnameWorld {
	w := hostnameWorld{New(), t}
	w.SetSubnet(netip.PrefixFrom(addr(0), 29))
	w.SetHostnames(map[string]string{"n": "Node-1.example.com"})
	return w
}

func (w hostnameWorld) service(name, stack, template string, networks ...string) *warrenv1.ServiceFront {
	f := serviceEndpoint(name, "", on(networks...)...)
	f.Stack, f.HostnameTemplate = stack, template
	w.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{f}})
	return f
}

func (w hostnameWorld) task(at int, service, hostname string, change ...func(*warrenv1.TaskEndpoint)) {
	e := taskEndpoint(idAt(at), service, at, false)
	e.Hostname = hostname
	for _, f := range change {
		f(e)
	}
	w.Apply(&warrenv1.Endpoints{Tasks: []*warrenv1.TaskEndpoint{e}})
}

func idAt(at int) string { return "task" + string(rune('a'+at-10)) }

func (w hostnameWorld) expect(asker int, name string, want ...int) {
	w.t.Helper()
	found, _ := w.Host(name, addr(asker))
	var got []int
	for _, task := range found.Tasks {
		got = append(got, int(task.Addr.As4()[3]))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		w.t.Errorf("%s for task %d: got tasks %v, want %v", name, asker, got, want)
	}
}

func TestHostnamesResolveOnSharedNetworks(t *testing.T) {
	w := newHostnameWorld(t)
	w.service("mq", "", "MQ-{{.Task.Slot}}", "back")
	w.service("app", "", "", "front", "back")
	w.service("stranger", "", "", "front")
	w.task(10, "mq", "MQ-1") // does not serve
	w.task(11, "app", "")
	w.task(12, "stranger", "")
	w.expect(11, "mq-1", 10)
	w.expect(1, "mq-1", 10) // the node
	w.expect(10, idAt(11), 11)
	w.expect(12, "mq-1")
	w.expect(12, idAt(10))
	w.expect(99, "mq-1")
	w.Apply(&warrenv1.Endpoints{RemovedTasks: []string{idAt(10)}})
	if w.expect(11, "mq-1"); len(w.byHostname) > 0 {
		t.Errorf("the index still has %v", w.byHostname)
	}
}

func TestHostnameOfTwoTasksInSlot(t *testing.T) {
	serving := func(e *warrenv1.TaskEndpoint) { e.Serving = true }
	withdrawn := func(e *warrenv1.TaskEndpoint) { e.Withdrawn = true }
	second := func(e *warrenv1.TaskEndpoint) { e.Revision = 2 }
	w := newHostnameWorld(t)
	mq := w.service("mq", "", "mq-{{.Task.Slot}}")
	w.task(12, "mq", "mq-2")
	w.task(10, "mq", "mq-1", withdrawn)
	w.expect(12, "mq-1", 10)
	w.task(11, "mq", "mq-1")
	w.expect(12, "mq-1", 11)
	w.task(10, "mq", "mq-1", serving)
	w.expect(12, "mq-1", 10)
	w.expect(11, "mq-1", 11)
	w.task(11, "mq", "mq-1", serving, second)
	w.expect(12, "mq-1", 10, 11)
	mq.Shares = []*warrenv1.RevisionShare{{Revision: 0, Percent: 0}, {Revision: 2, Percent: 100}}
	w.expect(12, "mq-1", 11)
}

func TestSameHostnameInTwoStacks(t *testing.T) {
	for template, name := range map[string]string{
		"mq": "mq", "mq-{{.Task.Slot}}": "mq-12", "mq-{{.Node.Hostname}}": "mq-node-1", "mq-{{.Node.ID}}": "mq-n",
	} {
		w := newHostnameWorld(t)
		w.service("a_mq", "a", template, "shared")
		w.service("b_mq", "b", name, "shared")
		w.service("c_app", "c", "{{.Node.Hostname}}", "shared")
		w.task(10, "a_mq", name)
		w.task(11, "a_mq", "other")
		w.task(12, "b_mq", name)
		w.task(13, "c_app", "")
		w.expect(11, name, 10)
		w.expect(13, name)
		w.Apply(&warrenv1.Endpoints{RemovedTasks: []string{idAt(10)}})
		w.expect(11, name)
		w.expect(13, name)
		w.Apply(&warrenv1.Endpoints{RemovedServices: []string{"a_mq"}})
		w.expect(13, name, 12)
	}
}

func TestHostnameCapturesNoPublicName(t *testing.T) {
	w := newHostnameWorld(t)
	git := w.service("a_git", "a", "", "shared")
	w.service("a_app", "a", "", "shared")
	w.service("b_app", "b", "", "shared")
	w.task(10, "a_app", "")
	w.task(11, "b_app", "")
	w.task(12, "a_git", "")
	for at, hostname := range []string{"git.example.com", "node-1", "localhost", "mq.warren.internal"} {
		w.task(20+at, "a_git", hostname)
	}
	for _, name := range []string{"git.example.com", "git"} {
		w.expect(10, name, 20)
		w.expect(11, name)
	}
	w.expect(12, "node-1", 21)
	w.expect(10, "node-1")
	w.expect(10, "localhost")
	w.expect(11, "mq", 23)
	git.Routes = []*warrenv1.Route{{Host: "git.example.com"}}
	w.expect(10, "git.example.com")
}

func TestHostnameOfOtherStackIsForeign(t *testing.T) {
	w := newHostnameWorld(t)
	w.service("a_web", "a", "intranet", "shared")
	w.service("b_app", "b", "", "shared")
	w.task(10, "a_web", "intranet")
	w.task(11, "b_app", "")
	for _, c := range []struct {
		asker   int
		name    string
		foreign bool
	}{{10, "intranet", false}, {11, "intranet", true}, {10, idAt(11), false}} {
		if found, ok := w.Host(c.name, addr(c.asker)); !ok || found.Foreign != c.foreign {
			t.Errorf("%s for task %d: got %+v", c.name, c.asker, found)
		}
	}
}

func TestDomainHostnameAffectsOnlyItsStack(t *testing.T) {
	w := newHostnameWorld(t)
	w.service("a_mq", "a", "mq-{{.Task.Slot}}.local", "shared")
	w.service("b_mq", "b", "mq-1", "shared")
	w.service("c_app", "c", "", "shared")
	w.task(10, "a_mq", "mq-2.local")
	w.task(11, "b_mq", "mq-1")
	w.task(12, "c_app", "")
	w.expect(10, "mq-1") // its own task with this name does not run at the moment
	w.expect(12, "mq-1", 11)
}
