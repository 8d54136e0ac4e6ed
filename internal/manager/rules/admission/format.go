package admission

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
)

// CheckFormat refuses changes that add something which a manager with the state's data format would
// understand differently. Such a manager can become the leader until the whole cluster is upgraded. An
// object keeps what it already has.
func CheckFormat(s state.Snapshot, changes []state.Change) error {
	var first *dataformat.Use
	for _, c := range changes {
		if c.After == nil {
			continue
		}
		had := map[string]bool{}
		if c.Before != nil {
			for _, u := range s.Newer(c.Before) {
				had[u.Owner+u.Name] = true
			}
		}
		added := slices.DeleteFunc(s.Newer(c.After), func(u dataformat.Use) bool { return u.Harmless() || had[u.Owner+u.Name] })
		if len(added) == 0 {
			continue
		}
		// The error names what warrenctl cannot leave out, and a service rather than its revision.
		u := slices.MinFunc(added, func(a, b dataformat.Use) int { return cmp.Compare(a.Earlier, b.Earlier) })
		if first == nil || first.Owner == "" && u.Owner != "" {
			first = &u
		}
	}
	if first == nil {
		return nil
	}
	return tooEarly(s, *first)
}

// CheckFormatFor is CheckFormat for a request that does much work before it writes something like m.
func CheckFormatFor(s state.Snapshot, m proto.Message) error {
	for _, u := range s.Newer(m) {
		if !u.Harmless() {
			return tooEarly(s, u)
		}
	}
	return nil
}

func tooEarly(s state.Snapshot, u dataformat.Use) error {
	if why := ThisBuild().WaitsFor(s, time.Now()); len(why) > 0 {
		return refusal.Errorf(refusal.NotPossibleNow, "%s%s can be used when the whole cluster has been upgraded: %s",
			u.Owner, u.Name, why[0])
	}
	return refusal.Errorf(refusal.Away, "the managers are changing to the data format that has %s: try again in a moment", u.Name)
}
