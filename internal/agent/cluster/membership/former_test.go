package membership

import (
	"context"
	"os"
	"slices"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func listManagers(m *Membership, addrs ...string) {
	m.ApplyDirectory(&warrenv1.Directory{Managers: addrs}, addrs[0])
}

func TestAgentReturnsToFormerManagers(t *testing.T) {
	// The agent never connects to the recovered manager here, and the first former one answers.
	const recovered, third = "127.0.0.1:1", "127.0.0.1:2"
	for _, c := range []struct {
		name    string
		others  []string   // what the former manager lists beside itself
		later   [][]string // directories after the recovery
		returns bool
	}{
		{"they have removed the recovered manager", []string{third}, nil, true},
		{"the recovered manager has sent its list again", []string{third}, [][]string{{recovered}}, true},
		{"they return with the old state", []string{recovered, third}, nil, false},
		{"one of them was recovered, too", nil, nil, false},
		{"the recovered cluster has new managers", []string{third}, [][]string{{recovered, "new:1"}, {recovered}}, false},
		{"the recovered manager has moved", []string{recovered, third}, [][]string{{"moved:1"}}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			manager := startManager(t, "c1")
			listed := append([]string{manager.addr}, c.others...)
			manager.edit(func() { manager.listed = listed })
			m := member(t, manager)
			listManagers(m, recovered, manager.addr, manager.serve(t, manager.credentials))
			listManagers(m, recovered)
			want := []string{recovered}
			for _, want = range c.later {
				listManagers(m, want...)
			}

			m, err := Open(m.Options) // the agent restarts
			if err != nil {
				t.Fatal(err)
			}
			if got := m.Addrs(); !slices.Equal(got, want) {
				t.Errorf("sessions would try %q, want %q", got, want)
			}
			m.AskFormerManagers(t.Context())
			if c.returns {
				want = listed
			}
			if got := m.Addrs(); !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestFormerManagersNotKept(t *testing.T) {
	for name, change := range map[string]func(*Membership){
		"removed one by one": func(m *Membership) {
			listManagers(m, "a:1", "b:1")
			listManagers(m, "a:1")
		},
		"the node leaves": func(m *Membership) {
			listManagers(m, "a:1")
			if err := m.Forget(context.Background()); err != nil {
				t.Error(err)
			}
		},
	} {
		m := openIn(t, t.TempDir())
		listManagers(m, "a:1", "b:1", "c:1")
		change(m)
		if files, err := os.ReadDir(m.Dir); err != nil || len(files) > 0 {
			t.Errorf("%s: got files %v, error %v", name, files, err)
		}
	}
}
