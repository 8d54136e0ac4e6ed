//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/errgroup"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/cluster"
)

const (
	writers    = 16
	manyWrites = 10_000
	// caughtUpWithin is the longest time in which manager m3 must receive all writes that it has
	// missed. m3 normally needs far less time.
	caughtUpWithin = time.Minute
)

// covers: internal/manager/state/consensus internal/manager/transport
func TestRestartedManagerReceives10000MissedWrites(t *testing.T) {
	t.Parallel()
	r := newTrio(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	m1, others, err := r.leader() // on a busy host, this may be another manager than the first
	check(err)
	m2, m3 := others[0], others[1]

	check(m3.KillUnit(r.ctx, cluster.ManagerUnit))
	began := time.Now()
	want, err := writeMany(r.ctx, m1)
	check(err)
	t.Logf("%d writes by %d callers while m3 was away: %v", manyWrites, writers, time.Since(began).Round(time.Millisecond))

	// While m2 is down, a write succeeds only if m3 has received it too. To receive this write, m3
	// must first receive all earlier ones.
	check(m2.KillUnit(r.ctx, cluster.ManagerUnit))
	check(m3.startManager(r.ctx))
	began = time.Now()
	check(cluster.AwaitWithin(r.ctx, caughtUpWithin, "a write that m3 agrees to", func(ctx context.Context) error {
		return m1.create(ctx, "after")
	}))
	t.Logf("m3 has them all and the next one %v after it was started", time.Since(began).Round(time.Millisecond))
	slices.Sort(want)

	// Now m3 is the only running manager, so it can list only the services that it has stored
	// itself. It may not know yet that the last write ("after") is committed, so this service may
	// be missing.
	check(m1.KillUnit(r.ctx, cluster.ManagerUnit))
	check(cluster.Await(r.ctx, "what m3 says alone", func(ctx context.Context) error {
		got, stale, err := m3.names(ctx)
		if err == nil && !stale {
			err = errors.New("it speaks for the cluster")
		}
		return differ(want, slices.DeleteFunc(got, func(name string) bool { return name == "after" }), err)
	}))
	want = append(want, "after")
	slices.Sort(want)

	// Only m3 can become the leader now, because m2 has not received the latest writes. When it has
	// received them, m2 may replace m3 on a busy host.
	check(m2.startManager(r.ctx))
	check(cluster.Await(r.ctx, "a leader with all that was written", func(ctx context.Context) error {
		got, stale, err := m2.names(ctx)
		if err == nil && stale {
			err = errors.New("there is no leader")
		}
		return differ(want, got, err)
	}))
	check(cluster.Await(r.ctx, "one more write", func(ctx context.Context) error { return m2.create(ctx, "last") }))
	check(m1.startManager(r.ctx))
	check(r.whole())
}

// writeMany creates 10,000 services with several concurrent callers. It returns their names. It
// fails if one write was not acknowledged.
func writeMany(ctx context.Context, m *seat) ([]string, error) {
	names := make([]string, manyWrites)
	var next atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	for range writers {
		group.Go(func() error {
			for i := next.Add(1) - 1; i < manyWrites; i = next.Add(1) - 1 {
				names[i] = fmt.Sprintf("s-%d", i)
				err := m.create(ctx, names[i])
				for connect.CodeOf(err) == connect.CodeUnavailable { // on a busy machine, the leader can change
					err = m.create(ctx, names[i])
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	return names, group.Wait()
}

// create creates a service without tasks. If the service already exists, create succeeds too: then
// an earlier attempt has created the service, and its answer was lost.
func (s *seat) create(ctx context.Context, name string) error {
	spec := &warrenv1.ServiceSpec{
		Name: name, Mode: &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{}},
		Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "image"}},
	}
	_, err := s.local.CreateService(ctx, &warrenv1.CreateServiceRequest{Spec: spec})
	if connect.CodeOf(err) == connect.CodeAlreadyExists {
		return nil
	}
	return err
}

// differ returns an error if the lists `want` and `got` differ. If err is not nil, it returns err
// instead.
func differ(want, got []string, err error) error {
	if err == nil && !slices.Equal(want, got) {
		err = fmt.Errorf("%d services are there, not the %d that were written", len(got), len(want))
	}
	return err
}
