package state

import (
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/daemon/dataformat"
)

// FormatOf returns the data format in o. For a cluster, this is the format of the cluster's state.
// For a member, it is the newest format that the manager supports. If o contains no format number,
// it is older than these numbers, and FormatOf returns the first format.
func FormatOf(o interface{ GetFormat() uint32 }) uint32 { return max(1, o.GetFormat()) }

// HasOldFormat reports whether the state has an earlier data format than the newest of this build.
func (s Snapshot) HasOldFormat() bool {
	return s.Cluster() != nil && FormatOf(s.Cluster()) < dataformat.Manager()
}

// Newer returns everything in m that the data format of the state does not have. For an Object, this
// can be its whole kind.
func (s Snapshot) Newer(m proto.Message) []dataformat.Use {
	if !s.HasOldFormat() {
		return nil
	}
	if o, is := m.(Object); is {
		m = wrap(o)
	}
	return dataformat.Newer(m, FormatOf(s.Cluster()))
}

// Knows reports whether every manager that can become the leader knows everything in m. Code that
// writes a new field by its own decision asks with an example: s.Knows(&warrenv1.Task{Held: true}).
func (s Snapshot) Knows(m proto.Message) bool { return len(s.Newer(m)) == 0 }
