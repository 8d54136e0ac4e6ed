package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/history"
	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/figures"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	historyNodes    = 20
	historyServices = 100 // each on two nodes, and with web requests
)

// busyPoint returns the encoded figures of a minute with varying usage and response times.
func busyPoint() []byte {
	p := figures.Point{figures.Minutes: 1, figures.WebMinutes: 1}
	for field := figures.CPU; field <= figures.DiskPeak; field++ {
		p[field] = rand.N[uint64](2000)
	}
	p[figures.Memory], p[figures.MemoryPeak], p[figures.TaskMemoryPeak] = 300_000+p[figures.Memory], 400_000, 400_000
	for i := range 200 {
		p.Count(time.Duration(rand.ExpFloat64()*float64(50*time.Millisecond)), i == 0)
	}
	p[figures.RequestsPeak], p[figures.ErrorsPeak] = 300, 12
	return p.Encode()
}

// measureHistory fills a history with 90 days, including 480 events a day, and then uses it.
func measureHistory(ctx context.Context, b *bench) error {
	folder, err := os.MkdirTemp("", "history")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	points := make([][]byte, 1000)
	for i := range points {
		points[i] = busyPoint()
	}
	heap := liveHeap()
	db := historydb.New(folder, func() string { return "bench" }, slog.Default())
	defer db.Close()
	const lastMinutes = 240
	now := time.Now().Truncate(time.Hour)
	last := now.Add(-lastMinutes * time.Minute)
	for at := now.AddDate(0, 0, -90); at.Before(last) && err == nil; at = at.Add(time.Hour) {
		err = cmp.Or(recordMinutes(db, at, 60, points), ctx.Err())
	}
	began := ownProcessorTime()
	for at := last; at.Before(now) && err == nil; at = at.Add(time.Minute) {
		err = recordMinutes(db, at, 1, points)
	}
	spent := ownProcessorTime() - began
	file, statErr := os.Stat(filepath.Join(folder, historydb.FileName))
	if err := cmp.Or(err, statErr); err != nil {
		return err
	}
	b.row("history_disk_mb", float64(file.Size())/1e6, "MB", "100 services and 20 nodes for 90 days; goal: 150")
	b.row("history_heap_mb", (liveHeap()-heap)/1e6, "MB", "goal: 10")
	b.row("history_record_percent", 100*spent.Minutes()/lastMinutes, "%", "of a processor; goal: 1")
	h, begin := history.New(history.Options{Store: state.NewStore(), DB: db}), time.Now()
	week := &warrenv1.HistorySelection{Name: "service-7", Since: timestamppb.New(now.AddDate(0, 0, -7))}
	_, err = h.GetFigures(ctx, &warrenv1.GetFiguresRequest{Of: week}) // fails if the service has no figures
	b.row("history_week_ms", milliseconds(time.Since(begin)), "ms", "a week's chart of one service; goal: 100")
	return err
}

func recordMinutes(db *historydb.DB, from time.Time, count int, points [][]byte) error {
	var reports []historydb.Report
	var entries []historydb.Entry
	for minute := range count {
		at := from.Add(time.Duration(minute) * time.Minute)
		for node := range historyNodes {
			r := historydb.Report{At: at, Node: historydb.Series{Object: warrenv1.EventObject_EVENT_OBJECT_NODE, Name: fmt.Sprint("node-", node)}}
			all := []historydb.Series{r.Node, {Object: warrenv1.EventObject_EVENT_OBJECT_CLUSTER}}
			for i := node / 2; i < historyServices; i += historyNodes / 2 {
				all = append(all, historydb.Series{Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, Group: "shop", Name: fmt.Sprint("service-", i)})
			}
			for _, series := range all {
				r.Points = append(r.Points, historydb.ReportedPoint{Series: series, Point: points[rand.N(len(points))]})
			}
			reports = append(reports, r)
		}
		if at.Minute()%3 == 0 {
			e := &warrenv1.HistoryEntry{Time: timestamppb.New(at), Text: strings.Repeat("x", 220)}
			entries = append(entries, historydb.Entry{Table: historydb.Events, HistoryEntry: e})
		}
	}
	return errors.Join(db.AddReports(reports), db.AddEntries(entries))
}

func liveHeap() float64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}

func ownProcessorTime() time.Duration {
	var used unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &used) // fails only for invalid arguments
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

// measureFleetHistory compares the idle leader of 5,000 nodes with and without their figures. Both periods
// are as long as the time between two of Go's forced garbage collections.
func measureFleetHistory(ctx context.Context, b *bench) error {
	return b.withFleet(ctx, largeFleet, func(ctx context.Context, f *fleet) error {
		if err := f.join(ctx); err != nil {
			return err
		}
		var shares [2]float64
		for i := range shares {
			f.noFigures.Store(i == 1)
			time.Sleep(time.Minute)
			var err error
			if shares[i], err = f.manager.share(ctx, 2*time.Minute); err != nil {
				return err
			}
		}
		b.row("history_fleet_ratio", shares[0]/shares[1], "×", fmt.Sprintf("%.1f %% of a processor, %.1f %% without figures; goal: 1.2", shares[0], shares[1]))
		return nil
	})
}

// fillFigures sends the figures of a simulated node once a minute.
func (n *node) fillFigures(h *warrenv1.Heartbeat, sent uint64) uint64 {
	end := time.Now().Truncate(time.Minute)
	if n.fleet != nil && !n.fleet.noFigures.Load() && uint64(end.Unix()) > sent {
		h.Minute = &warrenv1.MinuteFigures{Age: durationpb.New(time.Since(end)), Node: busyPoint()}
	}
	return uint64(end.Unix())
}
