package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	"golang.org/x/sync/errgroup"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	createTime = 3 * time.Second // for each number of callers
	maxCallers = 16
	floorTime  = time.Second // for the raft log alone, as a comparison
	entryBytes = 600         // about the size of the entry of one create
	listed     = 1000
)

// measureAPI measures how many services can be created per second, and how long it takes to list
// them. The manager writes each service to the disk before it responds. The services have no
// replicas, so the measurement includes only the path from the call to the disk and back.
func measureAPI(ctx context.Context, b *bench) error {
	if err := b.logs(); err != nil {
		return err
	}
	for _, callers := range []int{1, maxCallers} {
		if err := b.creates(ctx, callers); err != nil {
			return err
		}
	}
	return b.lists(ctx)
}

// logs measures the limit that the disk sets: how many entries per second can be written to a raft
// log without a manager, one at a time and in batches. The other results must be compared with this
// limit, because disks differ, and the speed of the same disk changes from hour to hour.
func (b *bench) logs() (err error) {
	dir, err := os.MkdirTemp("", "warren-bench-log-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	log, err := raftboltdb.New(raftboltdb.Options{
		Path: filepath.Join(dir, "floor.db"), BoltOptions: &bbolt.Options{NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	index := uint64(0)
	for _, together := range []int{1, maxCallers} {
		written, begin := 0, time.Now()
		for time.Since(begin) < floorTime {
			batch := make([]*raft.Log, together)
			for i := range batch {
				index++
				batch[i] = &raft.Log{Index: index, Term: 1, Data: make([]byte, entryBytes)}
			}
			if err := log.StoreLogs(batch); err != nil {
				return err
			}
			written += together
		}
		b.row(fmt.Sprintf("log_entries_per_s_%d", together), float64(written)/time.Since(begin).Seconds(), "/s",
			"floor: entries in the raft log alone, durable")
	}
	return nil
}

func (b *bench) creates(ctx context.Context, callers int) (err error) {
	c, err := b.startManager(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	rate, err := callRate(callers, floorTime, func() error {
		_, err := c.cluster.GetVersion(ctx, &warrenv1.GetVersionRequest{})
		return err
	})
	if err != nil {
		return err
	}
	b.row(fmt.Sprintf("calls_per_s_%d", callers), rate, "/s", "floor: calls that do nothing, over the unix socket")
	var serial atomic.Int64
	rate, err = callRate(callers, createTime, func() error {
		return c.create(ctx, hostSpec(fmt.Sprintf("api-%d", serial.Add(1)), "hello:1", 0))
	})
	if err != nil {
		return err
	}
	b.row(fmt.Sprintf("creates_per_s_%d", callers), rate, "/s", "service creates, durable, over the unix socket")
	return nil
}

// callRate repeats a call with several callers, and returns the number of calls in a second.
func callRate(callers int, during time.Duration, call func() error) (float64, error) {
	var calls atomic.Int64
	var group errgroup.Group
	begin := time.Now()
	for range callers {
		group.Go(func() error {
			for ; time.Since(begin) < during; calls.Add(1) {
				if err := call(); err != nil {
					return err
				}
			}
			return nil
		})
	}
	err := group.Wait()
	return float64(calls.Load()) / time.Since(begin).Seconds(), err
}

func (b *bench) lists(ctx context.Context) (err error) {
	c, err := b.startManager(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	for i := range listed {
		if err := c.create(ctx, hostSpec(fmt.Sprintf("list-%04d", i), "hello:1", 1)); err != nil {
			return err
		}
	}
	var api, cli []time.Duration
	for range 4 * b.rounds {
		begin := time.Now()
		page, err := c.services.ListServices(ctx, &warrenv1.ListServicesRequest{})
		if err != nil {
			return err
		}
		api = append(api, time.Since(begin))
		if len(page.GetServices()) != listed {
			return fmt.Errorf("the API listed %d services, expected %d", len(page.GetServices()), listed)
		}
		begin = time.Now()
		ls := exec.CommandContext(ctx, filepath.Join(b.bin, "warrenctl"), "--socket", c.socket(), "service", "ls")
		ls.Stdout = io.Discard
		if err := ls.Run(); err != nil {
			return fmt.Errorf("run warrenctl service ls: %w", err)
		}
		cli = append(cli, time.Since(begin))
	}
	b.row("list_1000_ms", milliseconds(median(api)), "ms", "list 1,000 services through the API")
	b.row("list_1000_cli_ms", milliseconds(median(cli)), "ms", "the same by warrenctl service ls, as a whole process")
	return nil
}
