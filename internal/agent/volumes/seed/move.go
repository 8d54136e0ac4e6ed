package seed

import (
	"bytes"
	"encoding/gob"
	"fmt"
	"io/fs"
	"os"
)

// maxExported limits the total length of the paths in the result of Export, which is sent in one message.
const maxExported = 256 << 10

// Export returns what another node needs to go on updating a copy of the volume. It returns nil if the
// volume is written. No program may use the volume.
func (v Volume) Export() ([]byte, error) {
	if written, err := v.Written(); written || err != nil {
		return nil, err
	}
	r, err := v.load()
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(v.path(dataFolder))
	if err != nil {
		return nil, err
	}
	defer root.Close()
	// The other node reads the entries from its copy. It needs only the owners and modes that a program
	// has changed. Without these, the next update would reset them.
	changed, size := map[string]entry{}, 0
	if err := walk(root, ".", func(name string, info fs.FileInfo) error {
		if e, known := r.Entries[name]; known && e.Access != accessOf(info) && size < maxExported {
			changed[name], size = entry{Access: e.Access}, size+len(name)+16
		}
		return nil
	}); err != nil {
		return nil, err
	}
	r.Entries = changed
	var data bytes.Buffer
	err = gob.NewEncoder(&data).Encode(r)
	return data.Bytes(), err
}

// Import starts the record of a volume that has moved here, with the result of Export. No program may use
// the volume.
func (v Volume) Import(exported []byte) error {
	var r record
	if err := gob.NewDecoder(bytes.NewReader(exported)).Decode(&r); err != nil {
		return fmt.Errorf("read the other node's record of the volume: %w", err)
	}
	return v.start(&r)
}

// Adopt starts the record of a restored volume that has only the files of some deploy. No program may use
// the volume.
func (v Volume) Adopt() error { return v.start(&record{}) }

// start completes a record with the present files, and saves it.
func (v Volume) start(r *record) error {
	root, err := os.OpenRoot(v.path(dataFolder))
	if err != nil {
		return err
	}
	defer root.Close()
	entries, err := scan(root)
	if err != nil {
		return err
	}
	for name, sent := range r.Entries {
		if e, exists := entries[name]; exists {
			e.Access = sent.Access
			entries[name] = e
		}
	}
	r.Entries, r.Next, r.Overwriting = entries, nil, ""
	return v.save(r)
}
