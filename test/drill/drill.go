//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/machine"
)

// options contains the flags: see main.go.
type options struct {
	length            time.Duration
	seed              uint64
	only              string
	keepGoing         bool
	programs, results string
}

// drill is a running drill.
type drill struct {
	options
	*recorder
	folder      string // for the timeline and the logs
	lab         *machine.Lab
	desk        *machine.Machine // the user's machine
	clients     *clients
	remedies    *remedies
	application application // only one action at a time changes it
}

// runDrill runs a drill and reports its result. It removes the machines, even after an interruption.
func runDrill(ctx context.Context, o options) error {
	planner, err := newPlanner(o.seed, o.only)
	if err != nil {
		return err
	}
	if err := cluster.CheckBinaries(o.programs); err != nil {
		return err
	}
	d := &drill{options: o, recorder: &recorder{start: time.Now()}}
	d.remedies, d.folder = newRemedies(d.recorder), filepath.Join(o.results, strconv.FormatUint(o.seed, 10))
	if err := errors.Join(os.RemoveAll(d.folder), os.MkdirAll(d.folder, 0o755)); err != nil {
		return err
	}
	if d.lab, err = machine.NewLab(ctx, machine.Options{BinDir: o.programs, DataBytes: dataBytes}); err != nil {
		return err
	}
	fmt.Printf("The drill with seed %d starts at %s. Its files are in %s.\n", o.seed, d.start.Format(time.TimeOnly), d.folder)
	err = d.run(ctx, planner)
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	return errors.Join(d.conclude(context.WithoutCancel(ctx), err), d.lab.Close())
}

// run runs rounds of actions until the time is over, or until a check fails.
func (d *drill) run(ctx context.Context, planner *planner) error {
	var background sync.WaitGroup
	defer background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	background.Go(func() { d.tryRemedies(ctx) })
	background.Go(func() { d.watchHost(ctx) })
	if err := d.setUp(ctx); err != nil {
		return err
	}
	background.Go(func() { d.observe(ctx) })
	writing, stopWriting := context.WithCancel(ctx)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stopWriting()
	clients.Go(func() { d.clients.run(writing) })

	if err := d.arrange(ctx); err != nil {
		return err
	}
	before, err := d.measure(ctx, "before")
	if err != nil {
		return err
	}
	d.with(func(t *timeline) { t.before = before })
	if err := d.rounds(ctx, planner); err != nil {
		return err
	}
	if err := d.measureAgain(ctx); err != nil {
		return err
	}
	stopWriting()
	clients.Wait()
	return errors.Join(d.readBack(ctx), d.checkHistory(ctx))
}

var errViolated = errors.New("stopped at the first violation; KEEP_GOING=1 continues")

func (d *drill) rounds(ctx context.Context, planner *planner) error {
	var printed []violation
	for end := d.now() + d.length; d.now() < end; {
		steps := planner.next()
		fmt.Printf("%s  %v\n", clock(d.now()), steps)
		d.remedies.seen.Clear()
		group, acting := errgroup.WithContext(ctx)
		for _, s := range steps {
			group.Go(func() error {
				pause(acting, s.delay)
				return s.run(acting, d, s)
			})
		}
		if err := group.Wait(); err != nil {
			return fmt.Errorf("%v: %w", steps, err)
		}
		if err := d.endRound(ctx); err != nil {
			return err
		}
		d.save("timeline.txt", ask(d.recorder, render))
		for _, v := range ask(d.recorder, violations) {
			if !slices.Contains(printed, v) {
				fmt.Println(v)
				printed = append(printed, v)
			}
		}
		if len(printed) > 0 && !d.keepGoing {
			return errViolated
		}
	}
	return nil
}

// endRound corrects a failed deploy, and waits until everything works again.
func (d *drill) endRound(ctx context.Context) error {
	if d.application.failed {
		if err := d.awaitFine(ctx, "node", "manager"); err != nil {
			return err
		}
		// If a fault has made an update of the database fail, this deploy repeats the update.
		d.deploy(ctx, restartsDatabase)
	}
	if err := d.awaitFine(ctx, "node", "manager", "service", "address"); err != nil {
		return err
	}
	shown := d.now()
	err := cluster.Await(ctx, "the requests to succeed", func(ctx context.Context) error {
		return errors.Join(d.clients.probe(ctx), ask(d.recorder, func(t *timeline) error { return t.succeedSince(shown) }))
	})
	if err != nil {
		return err
	}
	if err := cluster.Await(ctx, "the record of changes", d.readChanges); err != nil {
		return err
	}
	d.with(func(t *timeline) { t.recoveries = append(t.recoveries, d.now()) })
	return nil
}

// awaitFine waits until Warren shows all objects of some kinds as working.
func (d *drill) awaitFine(ctx context.Context, kinds ...string) error {
	return cluster.Await(ctx, "everything to work again", func(ctx context.Context) error {
		v := d.look(ctx)
		if v.conditions == nil {
			return errors.New(v.problem)
		}
		for o, c := range v.conditions {
			if slices.Contains(kinds, o.kind) && !c.fine() {
				pause(ctx, time.Second)
				return fmt.Errorf("%s is %s", o, c)
			}
		}
		return nil
	})
}

// succeedSince returns an error unless enough requests have begun since a moment, the latest of them
// have succeeded, and none of their predecessors still waits for its answer.
func (t *timeline) succeedSince(m moment) error {
	const enough = 4 // of each kind
	for _, store := range []string{db, etcd, ""} {
		requests := filter(t.requests, func(r request) bool { return r.store == store })
		slices.SortFunc(requests, func(a, b request) int { return a.number - b.number })
		// The requests of a kind are numbered from 1, so a gap is a request without an answer.
		answered := 0
		for answered < len(requests) && requests[answered].number == answered+1 {
			answered++
		}
		if answered < enough || requests[answered-enough].from < m {
			return errors.New("too few requests have been answered")
		}
		for _, r := range requests[answered-enough:] {
			if r.failed != "" {
				return fmt.Errorf("a request to %s has failed: %s", r.failed, r.problem)
			}
		}
	}
	return nil
}

// arrange gives each node the same tasks as at the beginning, so that measurements can be compared.
func (d *drill) arrange(ctx context.Context) error {
	if err := moveVolume(ctx, d, step{machine: worker}); err != nil {
		return err
	}
	// A holder without a manager has more packet rules and goroutines.
	d.command(ctx, intent{interrupts: api}, "address", "move", floatingAddress, worker)
	d.command(ctx, intent{}, "service", "rebalance", patience, api)
	return d.endRound(ctx)
}

// measureAgain measures the resources at the end. It gives the daemons time to close idle connections.
func (d *drill) measureAgain(ctx context.Context) error {
	const settleTime, every = 100 * time.Second, 5 * time.Second
	if err := d.arrange(ctx); err != nil {
		return err
	}
	if err := d.expireConnections(ctx); err != nil {
		return err
	}
	for end := d.now() + settleTime; ; pause(ctx, every) {
		after, err := d.measure(ctx, "after")
		if err != nil {
			return err
		}
		settled := true
		d.with(func(t *timeline) {
			t.after = after
			checkResources(t, func(moment, string, ...any) { settled = false })
		})
		if settled || d.now() > end {
			return nil
		}
	}
}

// expireConnections makes the kernels of former holders abort their connections on the floating address.
// No packet reaches these connections, so they would last until TCP's timeout, about 15 minutes. The
// daemons must still close their files, and end their goroutines.
func (d *drill) expireConnections(ctx context.Context) error {
	for _, name := range filter(nodes, func(name string) bool { return name != worker }) {
		if _, err := d.lab.Machine(name).Run(ctx, "ss", "--tcp", "--kill", "src", floatingAddress); err != nil {
			return err
		}
	}
	return nil
}

func (d *drill) readBack(ctx context.Context) error {
	stored := map[string]map[int]bool{}
	for _, store := range []string{db, etcd} {
		err := cluster.Await(ctx, "the content of "+store, func(ctx context.Context) (err error) {
			stored[store], err = d.clients.readBack(ctx, store)
			return err
		})
		if err != nil {
			return err
		}
	}
	d.with(func(t *timeline) { t.stored = stored })
	return nil
}

// conclude prints the result. After a failure, it also prints the timeline and saves the logs.
func (d *drill) conclude(ctx context.Context, failure error) error {
	found, text := ask(d.recorder, violations), ask(d.recorder, render)
	d.save("timeline.txt", text)
	d.with(func(t *timeline) {
		fmt.Printf("%s  %d faults, %d commands, %d requests, %d alerts, %d remedies.\n",
			clock(d.now()), len(t.faults), len(t.commands), len(t.requests), len(t.alerts), len(t.trials))
		if ignored := len(allViolations(t)) - len(found); ignored > 0 {
			calm, all := t.calmRounds()
			fmt.Printf("%d violations do not count, because the host was overloaded in %d of %d rounds.\n", ignored, all-calm, all)
			if calm == 0 && failure == nil {
				failure = errors.New("no round counts: stop other work on this host")
			}
		}
	})
	if failure == nil && len(found) == 0 {
		fmt.Println("All checks have passed.")
		return nil
	}
	for _, m := range d.lab.Machines() {
		d.saveConnections(ctx, m)
		d.saveJournal(ctx, m)
	}
	if d.desk != nil {
		events, _ := d.ctl(ctx, "events", "--since", "24h") // empty if the managers do not answer
		d.save("events.txt", events)
	}
	fmt.Print("\nThe timeline:\n\n", text, "\n")
	for _, v := range found {
		fmt.Println(v)
	}
	fmt.Printf("\nThe timeline and the logs are in %s. To repeat the actions:\n\n    make drill SEED=%d MINUTES=%g ACTIONS=%s\n\n",
		d.folder, d.seed, d.length.Minutes(), d.only)
	return errors.Join(failure, fmt.Errorf("seed %d has failed, with %d violations", d.seed, len(found)))
}

// saveConnections saves a machine's TCP connections. It then aborts warren-ingress, which has no other
// way to show its goroutines. They appear in the journal.
func (d *drill) saveConnections(ctx context.Context, m *machine.Machine) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	const script = "ss -tnpo; systemctl kill --signal QUIT warren-ingress; systemctl stop warren-ingress; journalctl --sync"
	if connections, err := m.Run(ctx, "sh", "-c", script); err == nil {
		d.save(m.Name()+".connections", connections)
	}
}

// saveJournal saves the journal of a machine's current boot, unless the machine is off.
func (d *drill) saveJournal(ctx context.Context, m *machine.Machine) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	if journal, err := m.Run(ctx, "journalctl", "--no-pager", "--output", "short-precise"); err == nil {
		d.save(fmt.Sprintf("%s-until-%04.0fs.log", m.Name(), d.now().Seconds()), journal)
	}
}

func (d *drill) save(name, content string) {
	if err := os.WriteFile(filepath.Join(d.folder, name), []byte(content), 0o644); err != nil {
		fmt.Fprintln(os.Stderr, "drill:", err)
	}
}
