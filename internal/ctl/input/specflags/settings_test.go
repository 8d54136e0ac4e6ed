package specflags

import (
	"slices"
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestUpdateExtraHostsOfService(t *testing.T) {
	f := Lookup("host")
	for _, c := range []struct {
		change Change
		want   []string
	}{
		{Change{Add: []string{"db:10.0.0.7"}}, []string{"db:10.0.0.5", "db:10.0.0.6", "web:10.0.0.5", "db:10.0.0.7"}},
		{Change{Remove: []string{"db"}}, []string{"web:10.0.0.5"}},
		{Change{Remove: []string{"db=10.0.0.5"}}, []string{"db:10.0.0.6", "web:10.0.0.5"}},
		{Change{Remove: []string{"nothing"}}, []string{"db:10.0.0.5", "db:10.0.0.6", "web:10.0.0.5"}},
	} {
		s := &warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{}}
		if err := f.Set(s, "db:10.0.0.5", "db:10.0.0.6", "web:10.0.0.5"); err != nil {
			t.Fatal(err)
		}
		if err := f.change(s, c.change); err != nil || !slices.Equal(f.Get(s), c.want) {
			t.Errorf("%v: got %q, %v, want %q", c.change, f.Get(s), err, c.want)
		}
	}
}

func TestContainerSettingFlagErrors(t *testing.T) {
	for flag, c := range map[string]struct{ value, want string }{
		"host":       {":10.0.0.5", "must be NAME:ADDRESS"},
		"dns":        {"dns.example", "--dns dns.example: must be the IP address of a DNS server"},
		"device":     {"/dev/a:/dev/b:r:w", "must be SOURCE[:TARGET[:rwm]]"},
		"log-driver": {"awslogs", "must be json-file or local"},
	} {
		if err := Lookup(flag).Set(&warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{}}, c.value); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("--%s %s: got %v", flag, c.value, err)
		}
	}
}
