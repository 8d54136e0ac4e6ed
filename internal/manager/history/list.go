package history

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// A page ends with the entry that reaches one of these limits.
	pageEntries = 1000
	pageBytes   = 1 << 20
	// foldTime is the longest pause between two failures that become one line.
	foldTime = 10 * time.Minute
)

var _ warrenv1connect.HistoryServiceHandler = (*History)(nil)

// ListHistory implements warrenv1connect.HistoryServiceHandler.
func (h *History) ListHistory(ctx context.Context, req *warrenv1.ListHistoryRequest) (*warrenv1.ListHistoryResponse, error) {
	s, err := h.newSelection(ctx, req.GetOf())
	if err != nil {
		return nil, err
	}
	r := historydb.Range{After: historydb.Key(s.since), Before: historydb.Key(s.until), NewestFirst: true}
	if token := req.GetPageToken(); token != "" {
		if r.Before, err = hex.DecodeString(token); err != nil || len(r.Before) < 8 {
			return nil, refusal.InvalidField("page_token", "use the next_page_token of the previous answer")
		}
		s.until = time.Unix(0, int64(binary.BigEndian.Uint64(r.Before)))
	}
	h.writeEntries()
	res, size, latest := &warrenv1.ListHistoryResponse{}, 0, folds{}
	err = h.DB.Entries(r, func(key []byte, e *warrenv1.HistoryEntry) bool {
		if !s.hasEntry(e) || !isWanted(req, e) || !req.GetAll() && latest.absorb(e) {
			return ctx.Err() == nil
		}
		res.Entries, size = append(res.Entries, e), size+proto.Size(e)
		if len(res.GetEntries()) == pageEntries || size > pageBytes {
			res.NextPageToken, s.since = hex.EncodeToString(key), e.GetTime().AsTime()
		}
		return res.GetNextPageToken() == ""
	})
	res.Warning = h.DB.Problem()
	if err == nil && req.GetUser() == "" && s.since.Before(s.until) {
		var shifts []*warrenv1.HistoryEntry
		shifts, err = h.shifts(s, res.GetEntries())
		res.Entries = append(res.Entries, shifts...)
	}
	if err == nil && len(res.GetEntries()) == 0 && req.GetPageToken()+req.GetUser() == "" {
		return res, s.checkName()
	}
	slices.SortStableFunc(res.GetEntries(), func(a, b *warrenv1.HistoryEntry) int { return b.GetTime().AsTime().Compare(a.GetTime().AsTime()) })
	return res, unreadable(err)
}

// isWanted applies the filters of a request. The history of a user includes all calls.
func isWanted(req *warrenv1.ListHistoryRequest, e *warrenv1.HistoryEntry) bool {
	if req.GetUser() != "" && e.GetBy() != req.GetUser() {
		return false
	}
	return req.GetAll() || !e.GetRoutine() || req.GetUser() != "" && e.GetKind() == warrenv1.HistoryKind_HISTORY_KIND_CALL
}

// folds contains the listed calls and failures of tasks, by their text without the attempt.
type folds map[string]*warrenv1.HistoryEntry

// absorb reports whether a listed entry repeats the older entry e. If so, it now stands for both.
func (f folds) absorb(e *warrenv1.HistoryEntry) bool {
	if e.GetCall() == nil && (!e.GetFailure() || e.GetEvent().GetObject() != warrenv1.EventObject_EVENT_OBJECT_TASK) {
		return false
	}
	key := e.GetBy() + strings.Replace(e.GetText(), fmt.Sprint("attempt ", e.GetEvent().GetAttempt()), "", 1)
	later := f[key]
	if later == nil || later.GetTime().AsTime().Sub(e.GetTime().AsTime()) > foldTime {
		f[key] = e
		return false
	}
	later.Repeats, later.LastTime = later.GetRepeats()+1, cmp.Or(later.GetLastTime(), later.GetTime())
	later.Time, later.Text, later.Event, later.Call = e.GetTime(), e.GetText(), e.GetEvent(), e.GetCall()
	return true
}

// Events sends the stored events of a period that the caller may see, oldest first.
func (h *History) Events(ctx context.Context, since, until time.Time, send func([]*warrenv1.Event) error) error {
	s, err := h.newSelection(ctx, nil)
	if err != nil {
		return err
	}
	h.writeEntries()
	r := historydb.Range{After: historydb.Key(since), Before: historydb.Key(until)}
	for {
		var page []*warrenv1.Event
		err := h.DB.Entries(r, func(key []byte, e *warrenv1.HistoryEntry) bool {
			if e.GetEvent() != nil && s.hasEntry(e) {
				page, r.After = append(page, e.GetEvent()), bytes.Clone(key)
			}
			return len(page) < pageEntries
		})
		if err != nil || len(page) == 0 {
			return unreadable(err)
		}
		if err := send(page); err != nil {
			return err
		}
	}
}

// EventsSince returns the time of the oldest stored event before `limit`, and otherwise `limit`. It returns
// the zero time if the history begins with the creation of the cluster.
func (h *History) EventsSince(limit time.Time) time.Time {
	// After an error, the caller has only the events in memory.
	_ = h.DB.Entries(historydb.Range{Before: historydb.Key(limit)}, func(_ []byte, e *warrenv1.HistoryEntry) bool {
		found := e.GetKind() == warrenv1.HistoryKind_HISTORY_KIND_EVENT // changes are kept for longer
		if found {
			limit = e.GetTime().AsTime()
		}
		return !found
	})
	if !limit.After(h.Store.Snapshot().Cluster().GetMeta().GetCreatedAt().AsTime()) {
		return time.Time{}
	}
	return limit
}
