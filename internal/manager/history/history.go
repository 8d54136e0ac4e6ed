package history

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// entryDelay is how long entries wait for further ones before they are written. The reports of a minute
	// wait longer, because they arrive with the nodes' next heartbeats.
	entryDelay   = 500 * time.Millisecond
	reportDelay  = 2 * time.Second
	delayPerNode = 5 * time.Millisecond
	// retryDelay is the wait after a failed write or connection.
	retryDelay = 5 * time.Second
	// maxWaiting limits the entries in memory while the file cannot be written.
	maxWaiting = 20_000
	// maxDaily is how often a day the same thing can happen to an object before it counts as a repetition.
	maxDaily = 100
	maxText  = 1000
)

// Options configures a History. All fields are required.
type Options struct {
	Store *state.Store
	DB    *historydb.DB
	// Self returns the id of this manager.
	Self func() string
	// Secret decrypts one version of a secret.
	Secret func(s state.Snapshot, id string, version uint64) ([]byte, error)
	// Connect returns a client of the manager at an address.
	Connect func(addr string) (client *connect.Client, closeClient func())
}

// History is one manager's history. It is safe for concurrent use.
type History struct {
	Options
	feed                   *state.Feed
	entriesDue, reportsDue chan struct{}
	writing                sync.Mutex // held while entries are on their way into the file

	mu      sync.Mutex
	entries []historydb.Entry
	reports []historydb.Report
	today   time.Time
	daily   map[string]int // by topic
}

// New returns a history of all changes of the store from now on.
func New(o Options) *History {
	_, feed := o.Store.Watch()
	return &History{Options: o, feed: feed, entriesDue: make(chan struct{}, 1), reportsDue: make(chan struct{}, 1), daily: map[string]int{}}
}

// Run records the history, and copies that of the other managers, until ctx ends.
func (h *History) Run(ctx context.Context) {
	var running sync.WaitGroup
	running.Go(func() { h.recordChanges(ctx) })
	running.Go(func() { h.followManagers(ctx) })
	running.Go(func() {
		for await(ctx, h.reportsDue) {
			times.Wait(ctx, reportDelay+delayPerNode*time.Duration(h.Store.Snapshot().NodeCount()))
			h.writeReports()
		}
	})
	for await(ctx, h.entriesDue) && times.Wait(ctx, entryDelay) {
		if !h.writeEntries() {
			times.Wait(ctx, retryDelay)
		}
	}
	running.Wait()
	h.recordStop()
	h.writeEntries()
}

func await(ctx context.Context, due <-chan struct{}) bool {
	select {
	case <-due:
		return true
	case <-ctx.Done():
		return false
	}
}

func wake(due chan<- struct{}) {
	select {
	case due <- struct{}{}:
	default:
	}
}

// add queues an entry. Entries about the same object with the same topic can be repetitions.
func (h *History) add(e historydb.Entry, topic string) {
	e.Text = texts.Shorten(strings.Join(strings.Fields(texts.Clean(e.GetText(), false)), " "), maxText)
	e.Identity = cmp.Or(e.Identity, e.GetText())
	h.mu.Lock()
	defer h.mu.Unlock()
	if today := e.GetTime().AsTime().Truncate(24 * time.Hour); !today.Equal(h.today) {
		h.today, h.daily = today, map[string]int{}
	}
	if e.Table == historydb.Events {
		topic += " " + cmp.Or(e.GetService(), e.GetNode(), e.GetStack())
		h.daily[topic]++
		if h.daily[topic] > maxDaily {
			e.Table = historydb.Repeats
		}
	}
	if len(h.entries) < maxWaiting/2 || len(h.entries) < maxWaiting && e.Table != historydb.Repeats {
		h.entries = append(h.entries, e)
	}
	wake(h.entriesDue)
}

// writeEntries reports whether all waiting entries are in the file now. DB logs its errors.
func (h *History) writeEntries() bool {
	h.writing.Lock()
	defer h.writing.Unlock()
	h.mu.Lock()
	entries := h.entries
	h.mu.Unlock()
	if len(entries) > 0 && h.DB.AddEntries(entries) != nil {
		wake(h.entriesDue)
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.entries = slices.Clone(h.entries[len(entries):])
	return true
}

// Measured queues the figures of a node, which may be nil.
func (h *History) Measured(node string, m *warrenv1.MinuteFigures) {
	age := m.GetAge().AsDuration()
	if m == nil || age < -time.Minute || age > time.Hour {
		return
	}
	s := h.Store.Snapshot()
	r := historydb.Report{
		At:   time.Now().Add(-age - time.Minute).Round(time.Minute),
		Node: historydb.Series{Object: nodeObject, Group: node, Name: s.Hostname(node)},
	}
	r.Points = []historydb.ReportedPoint{{Series: r.Node, Point: m.GetNode()}, {Series: historydb.Series{Object: clusterObject}, Point: m.GetNode()}}
	for id, point := range m.GetServices() {
		if spec := s.Service(id).GetSpec(); spec != nil {
			series := historydb.Series{Object: serviceObject, Group: scope.StackOf(spec), Name: nameOf(spec)}
			r.Points = append(r.Points, historydb.ReportedPoint{Series: series, Point: point})
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.reports) < maxWaiting {
		h.reports = append(h.reports, r)
	}
	wake(h.reportsDue)
}

// nameOf returns a service's name in the history. All runs of a schedule share one name.
func nameOf(spec *warrenv1.ServiceSpec) string {
	return cmp.Or(spec.GetLabels()[specs.ScheduleLabel], spec.GetName())
}

func (h *History) writeReports() {
	h.mu.Lock()
	reports := h.reports
	h.reports = nil
	h.mu.Unlock()
	if len(reports) > 0 {
		_ = h.DB.AddReports(reports) // DB logs the error, and the charts get a gap
	}
}
