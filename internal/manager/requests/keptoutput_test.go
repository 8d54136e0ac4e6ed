package requests_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestFindRemovedServices(t *testing.T) {
	s := statetest.New(t, statetest.Replicated("web", 1),
		&warrenv1.User{Meta: &warrenv1.Meta{Id: "ann"}, Stacks: []string{"shop"}}).Snapshot()
	kept := map[string]*warrenv1.KeptService{
		"n1": {ServiceId: "aaaa", ServiceName: "migrate", Stack: "shop"},
		"n2": {ServiceId: "aabb", ServiceName: "migrate", Stack: "shop"},
		"n3": {ServiceId: "cccc", ServiceName: "secretive", Stack: "other"},
		"n4": {ServiceId: "web", ServiceName: "renamed"},
	}
	admin := caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root"}
	ann := caller.Caller{Role: warrenv1.Role_ROLE_STACK_OPERATOR, Name: "ann"}
	for _, c := range []struct {
		who  caller.Caller
		ref  string
		want []string
	}{
		{admin, "migrate", []string{"aaaa", "aabb"}},
		{admin, "aaaa", []string{"aaaa"}},
		{admin, "aa", nil}, // two ids
		{admin, "secretive", []string{"cccc"}},
		{admin, "renamed", nil}, // exists
		{ann, "migrate", []string{"aaaa", "aabb"}},
		{ann, "secretive", nil},
		{ann, "cccc", nil},
	} {
		got, err := requests.FindRemoved(caller.With(t.Context(), c.who), s, c.ref, maps.All(kept))
		if slices.Sort(got); !slices.Equal(got, c.want) || (err == nil) != (len(c.want) > 0) {
			t.Errorf("%s asks for %s: got %q, %v, want %q", c.who.Name, c.ref, got, err, c.want)
		}
	}
	// A user of a stack must not learn which services others have had.
	_, others := requests.FindRemoved(caller.With(t.Context(), ann), s, "secretive", maps.All(kept))
	_, none := requests.FindRemoved(caller.With(t.Context(), ann), s, "secretive", maps.All(map[string]*warrenv1.KeptService(nil)))
	if others == nil || none == nil || others.Error() != none.Error() {
		t.Errorf("got the errors %v and %v, want the same", others, none)
	}
}
