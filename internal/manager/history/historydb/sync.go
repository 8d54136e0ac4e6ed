package historydb

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// maxPartBytes is the approximate size limit of one message. It is small because the Connect
	// library reuses its buffers, and each idle agent session keeps one of them in memory.
	maxPartBytes = 16 << 10
	// maxWaitingBytes is how much a Receiver collects for one transaction.
	maxWaitingBytes = 1 << 20
)

// peersBucket contains the version up to which the file of each other manager has been read, by its id.
var peersBucket = []byte("peers")

var errReplaced = errors.New("the history's file was replaced")

// checkFile remembers the id of the file at its first call, and then fails if the id is another one.
func checkFile(tx *bbolt.Tx, id *string) error {
	now := string(tx.Bucket(metaBucket).Get(fileKey))
	if *id = cmp.Or(*id, now); *id != now {
		return errReplaced
	}
	return nil
}

// Send answers a call of StreamHistory until ctx ends.
func (d *DB) Send(ctx context.Context, req *warrenv1.StreamHistoryRequest, send func(*warrenv1.StreamHistoryResponse) error) error {
	var file string
	var sent uint64
	for {
		d.mu.Lock()
		changed := d.changed
		d.mu.Unlock()
		var version uint64
		due := map[*Table][]time.Time{}
		err := d.view(func(tx *bbolt.Tx) error {
			err := checkFile(tx, &file)
			version = tx.Bucket(metaBucket).Sequence()
			if known := req.GetVersions()[file]; sent == 0 && known <= version { // otherwise an older copy of the file was restored
				sent = known
			}
			for _, t := range tables {
				due[t] = slices.DeleteFunc(t.periods(tx), func(start time.Time) bool { return t.bucket(tx, start).Sequence() <= sent })
			}
			return err
		})
		for _, t := range slices.Backward(tables) { // the most valuable first
			for _, start := range slices.Backward(due[t]) {
				if err == nil {
					err = d.sendPeriod(t, start, sent, send)
				}
			}
		}
		if err == nil {
			err = send(&warrenv1.StreamHistoryResponse{File: file, Version: version})
		}
		if err != nil {
			return err
		}
		sent = version
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// sendPeriod sends the records of a period that are newer than a version. It holds no transaction while it
// sends, because bbolt cannot enlarge the file until all readers have ended.
func (d *DB) sendPeriod(t *Table, start time.Time, after uint64, send func(*warrenv1.StreamHistoryResponse) error) error {
	for next := []byte{}; next != nil; {
		from, size := next, 0
		next = nil
		part := &warrenv1.StreamHistoryResponse{Table: t.name, Period: start.Unix()}
		err := d.view(func(tx *bbolt.Tx) error {
			for key, value := range records(t.bucket(tx, start), from) {
				if size > maxPartBytes {
					next = bytes.Clone(key)
					break
				}
				if binary.BigEndian.Uint64(value) > after {
					part.Records = append(part.Records, &warrenv1.HistoryRecord{Key: bytes.Clone(key), Value: bytes.Clone(value[versionBytes:])})
					size += len(key) + len(value)
				}
			}
			return nil
		})
		if err == nil {
			err = send(part)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Receiver stores the answers of one call of StreamHistory.
type Receiver struct {
	Request *warrenv1.StreamHistoryRequest
	// Outdated is closed if the file is replaced. A new call must then ask for all records.
	Outdated <-chan struct{}

	db      *DB
	file    string
	waiting []*warrenv1.StreamHistoryResponse
	size    int
}

// NewReceiver returns a receiver whose request asks for all records that the file may lack.
func (d *DB) NewReceiver() (*Receiver, error) {
	r := &Receiver{db: d, Request: &warrenv1.StreamHistoryRequest{Versions: map[string]uint64{}}}
	err := d.view(func(tx *bbolt.Tx) error {
		for file, version := range records(tx.Bucket(peersBucket), nil) {
			r.Request.Versions[string(file)] = binary.BigEndian.Uint64(version)
		}
		return checkFile(tx, &r.file)
	})
	d.mu.Lock()
	defer d.mu.Unlock()
	r.Outdated = d.replaced
	return r, err
}

// Receive stores a message, possibly together with the next ones. After an error, begin a new call.
func (r *Receiver) Receive(m *warrenv1.StreamHistoryResponse) error {
	r.collect(m)
	if m.GetVersion() == 0 && r.size < maxWaitingBytes {
		return nil
	}
	parts := r.waiting
	r.waiting, r.size = nil, 0
	return r.db.update(func(w *writer) error {
		err := checkFile(w.Tx, &r.file)
		for _, part := range parts {
			err = errors.Join(err, w.merge(part))
		}
		if err != nil || m.GetVersion() == 0 {
			return err
		}
		return w.Bucket(peersBucket).Put([]byte(m.GetFile()), number(m.GetVersion()))
	})
}

// collect joins the parts of a period, because each write of figures writes their whole period again.
func (r *Receiver) collect(m *warrenv1.StreamHistoryResponse) {
	r.size += proto.Size(m)
	if n := len(r.waiting); n > 0 {
		if last := r.waiting[n-1]; last.GetTable() == m.GetTable() && last.GetPeriod() == m.GetPeriod() {
			last.Records = append(last.Records, m.GetRecords()...)
			return
		}
	}
	r.waiting = append(r.waiting, m)
}

func (w *writer) merge(part *warrenv1.StreamHistoryResponse) error {
	i := slices.IndexFunc(tables, func(t *Table) bool { return t.name == part.GetTable() })
	if i < 0 {
		return nil // a table of a later version
	}
	t, start := tables[i], time.Unix(part.GetPeriod(), 0)
	if t.step == 0 {
		values := map[string][]byte{}
		for _, r := range part.GetRecords() {
			values[string(r.GetKey())] = r.GetValue()
		}
		return w.putEntries(t, start, values)
	}
	blocks := map[string]block{}
	for _, r := range part.GetRecords() {
		blocks[string(r.GetKey())] = decodeBlock(r.GetValue())
	}
	return w.mergeBlocks(t, start, blocks)
}
