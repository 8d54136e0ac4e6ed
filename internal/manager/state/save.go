package state

import (
	"bufio"
	"fmt"
	"io"

	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// maxObjectBytes limits the size of one object in a snapshot, so that a damaged length cannot
// exhaust the memory.
const maxObjectBytes = 16 << 20

// Save writes the snapshot in the format that Load reads: a SnapshotHeader and then every object,
// each with its length before it.
func (s Snapshot) Save(w io.Writer) error {
	out := bufio.NewWriterSize(w, 1<<20)
	header := &statev1.SnapshotHeader{Format: FormatOf(s.Cluster()), Index: s.index, Objects: uint64(s.count())}
	if _, err := protodelim.MarshalTo(out, header); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	for o := range s.Objects() {
		if _, err := protodelim.MarshalTo(out, wrap(o)); err != nil {
			return fmt.Errorf("write snapshot: %w", err)
		}
	}
	return out.Flush()
}

// Load replaces the whole state with a snapshot that Save wrote. If the snapshot cannot be read,
// the state does not change.
func (s *Store) Load(r io.Reader) error {
	in := bufio.NewReaderSize(r, 1<<20)
	limits := protodelim.UnmarshalOptions{MaxSize: maxObjectBytes}
	var header statev1.SnapshotHeader
	if err := limits.UnmarshalFrom(in, &header); err != nil {
		return fmt.Errorf("read the header of the snapshot: %w", err)
	}
	if known := dataformat.Manager(); header.GetFormat() > known {
		return fmt.Errorf("read snapshot: the snapshot has format %d, and this manager knows formats up to %d: upgrade warren-manager", header.GetFormat(), known)
	}
	s.write.Lock()
	defer s.write.Unlock()
	w := emptyTables().write()
	for i := range header.GetObjects() {
		var m statev1.Object
		if err := limits.UnmarshalFrom(in, &m); err != nil {
			return fmt.Errorf("read snapshot: object %d of %d: %w", i+1, header.GetObjects(), err)
		}
		k, o := unwrap(&m)
		if o == nil {
			return fmt.Errorf("read snapshot: object %d of %d has an unknown kind: upgrade warren-manager", i+1, header.GetObjects())
		}
		key := Key{k.tableID(), o.GetMeta().GetId()}
		if err := k.validateObject(o); err != nil {
			return fmt.Errorf("read snapshot: %w", refuse(key, fmt.Errorf("%w: %w", ErrMalformed, err)))
		}
		table := w.table(key.Table)
		if err := table.checkName(o, nil); err != nil {
			return fmt.Errorf("read snapshot: %w", err)
		}
		if table.lookup(key.ID) != nil {
			return fmt.Errorf("read snapshot: %w", refuse(key, ErrExists))
		}
		table.put(nil, o)
	}
	s.publish(Snapshot{tables: w.commit(), index: header.GetIndex()}, nil, true)
	return nil
}
