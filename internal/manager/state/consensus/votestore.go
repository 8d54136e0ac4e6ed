package consensus

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/raft"
)

// voteStore stores raft's term and vote in a file of fixed size. It overwrites values in place, so
// that it can write them when the disk is full: raft ends the process if it cannot write them. The
// file has two slots, which are written alternately. The newest complete slot is valid.
type voteStore struct {
	mu       sync.Mutex
	file     *os.File
	sequence uint64 // number of the newest write
	values   map[string][]byte
}

var _ raft.StableStore = (*voteStore)(nil)

// The size of each of the file's two slots, and of the header of a slot, in bytes.
const (
	slotBytes  = 4096
	slotHeader = 8 + 4 + 4 // sequence, length, checksum of the rest
)

// errNoValue means that a value is not set. Raft recognizes the error by its text.
var errNoValue = errors.New("not found")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// openVoteStore opens the file. If the file does not exist, openVoteStore creates it with the
// values that the function `initial` returns.
func openVoteStore(path string, initial func() (map[string][]byte, error)) (*voteStore, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		if err = createVoteStore(path, initial); err == nil {
			f, err = os.OpenFile(path, os.O_RDWR, 0)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open raft's term and vote: %w", err)
	}
	b := &voteStore{file: f}
	if err := b.read(); err != nil {
		return nil, errors.Join(fmt.Errorf("read raft's term and vote: %s: %w", path, err), f.Close())
	}
	return b, nil
}

// createVoteStore creates the file atomically: after a crash it is complete or does not exist.
func createVoteStore(path string, initial func() (map[string][]byte, error)) error {
	values, err := initial()
	if err != nil {
		return err
	}
	slot, err := encodeSlot(1, values)
	if err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	// The lowest bit of the sequence number selects the slot. The first write has sequence number
	// 1, so it belongs in the second slot.
	_, err = f.Write(append(make([]byte, slotBytes), slot...))
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func encodeSlot(sequence uint64, values map[string][]byte) ([]byte, error) {
	text, err := json.Marshal(values)
	if err != nil {
		return nil, err
	}
	if len(text) > slotBytes-slotHeader {
		return nil, fmt.Errorf("the values have %d bytes in total, which is more than a slot can hold", len(text))
	}
	slot := make([]byte, slotBytes)
	binary.BigEndian.PutUint64(slot, sequence)
	binary.BigEndian.PutUint32(slot[8:], uint32(len(text)))
	copy(slot[slotHeader:], text)
	binary.BigEndian.PutUint32(slot[12:], checksum(slot))
	return slot, nil
}

func checksum(slot []byte) uint32 {
	return crc32.Update(crc32.Checksum(slot[:12], castagnoli), castagnoli, slot[slotHeader:])
}

// decodeSlot returns the contents of a slot, and false if the slot is empty or was not written
// completely.
func decodeSlot(slot []byte) (sequence uint64, values map[string][]byte, whole bool) {
	sequence, length := binary.BigEndian.Uint64(slot), binary.BigEndian.Uint32(slot[8:])
	if sequence == 0 || length > slotBytes-slotHeader || binary.BigEndian.Uint32(slot[12:]) != checksum(slot) {
		return 0, nil, false
	}
	err := json.Unmarshal(slot[slotHeader:slotHeader+length], &values)
	return sequence, values, err == nil
}

func (v *voteStore) read() error {
	both := make([]byte, 2*slotBytes)
	if _, err := io.ReadFull(io.NewSectionReader(v.file, 0, 2*slotBytes), both); err != nil {
		return err
	}
	for _, slot := range [][]byte{both[:slotBytes], both[slotBytes:]} {
		if sequence, values, whole := decodeSlot(slot); whole && sequence > v.sequence {
			v.sequence, v.values = sequence, values
		}
	}
	if v.sequence == 0 {
		return errors.New("the file is damaged: remove this manager from the cluster and join it again")
	}
	return nil
}

func (v *voteStore) close() error { return v.file.Close() }

// Set implements raft.StableStore.
func (v *voteStore) Set(key, value []byte) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	// A candidate that receives a heartbeat stores its unchanged term before it answers. The answer
	// must not wait for the disk.
	if stored, ok := v.values[string(key)]; ok && bytes.Equal(stored, value) {
		return nil
	}
	values := maps.Clone(v.values)
	if values == nil {
		values = map[string][]byte{}
	}
	values[string(key)] = value
	slot, err := encodeSlot(v.sequence+1, values)
	if err == nil {
		_, err = v.file.WriteAt(slot, int64((v.sequence+1)%2)*slotBytes)
	}
	if err == nil {
		err = v.file.Sync()
	}
	if err != nil {
		return fmt.Errorf("write raft's term and vote: %w", err)
	}
	v.sequence, v.values = v.sequence+1, values
	return nil
}

// Get implements raft.StableStore.
func (v *voteStore) Get(key []byte) ([]byte, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	value, ok := v.values[string(key)]
	if !ok {
		return nil, errNoValue
	}
	return value, nil
}

// SetUint64 implements raft.StableStore.
func (v *voteStore) SetUint64(key []byte, value uint64) error {
	return v.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// GetUint64 implements raft.StableStore.
func (v *voteStore) GetUint64(key []byte) (uint64, error) {
	value, err := v.Get(key)
	if err != nil {
		return 0, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("the stored value of raft's %s has %d bytes, not 8", key, len(value))
	}
	return binary.BigEndian.Uint64(value), nil
}
