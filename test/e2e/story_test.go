//go:build linux

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/machine"
)

// These limits are much longer than a script needs, so that no test fails on a busy host.
const (
	storyAtMost    = 15 * time.Minute
	journalsAtMost = 10 * time.Second
	cleanAtMost    = 3 * time.Minute // containerd's database may have to wait for a busy disk
)

// story contains the machines and the background commands of one script.
type story struct {
	ctx        context.Context
	lab        *machine.Lab
	images     versions
	background map[string]*background
	arp        *arpWatch
	s3         *s3Gate
	page       *page  // nil until a script opens one
	acme       string // the URL of the ACME directory, if there is a CA
	provider   string // the URL of the identity provider, if there is one
}

type storyKey struct{}

// newStory prepares a script: it creates a lab for the script's machines, pushes the test image to
// the lab's registry, and registers the clean-up for the end of the script.
func newStory(ctx context.Context, env *testscript.Env, options machine.Options, images versions) error {
	ctx, cancel := context.WithTimeout(ctx, storyAtMost)
	lab, err := machine.NewLab(ctx, options)
	if err != nil {
		cancel()
		return err
	}
	s := &story{ctx: ctx, lab: lab, images: images, background: map[string]*background{}}
	env.Values[storyKey{}] = s
	env.Defer(func() {
		defer cancel()
		s.end(env.T())
	})
	for version, built := range images {
		if err := image.Push(ctx, built, lab.Registry()+"/hello:"+version, lab.RegistryTransport()); err != nil {
			return err
		}
	}
	env.Setenv("REGISTRY", lab.Registry())
	env.Setenv("HELLO", lab.Registry()+"/hello")
	return nil
}

// end removes the machines of a script. If the script has succeeded, end first checks that the
// machines contain no leftovers of containers. If the script has failed or there are leftovers, end
// prints the last log lines of the daemons.
func (s *story) end(t testscript.T) {
	wentWell := true
	if test, ok := t.(interface{ Failed() bool }); ok {
		wentWell = !test.Failed()
	}
	var left error
	if wentWell {
		left = s.leftovers()
	}
	if left != nil {
		t.Log(left) // logged again at the end, after much other output
	}
	if !wentWell || left != nil {
		logJournals(s.ctx, t, s.lab)
	}
	if s.page != nil {
		s.page.close()
	}
	s.endBackground()
	if err := errors.Join(left, s.lab.Close()); err != nil {
		t.Fatal(err)
	}
}

func (s *story) endBackground() {
	for _, b := range s.background {
		b.cancel()
		<-b.done
	}
}

// leftovers removes all schedules and services of the script's cluster, if there is a cluster. Then
// it returns an error if something of their containers is left on the running machines.
func (s *story) leftovers() error {
	machines := slices.DeleteFunc(s.lab.Machines(), func(m *machine.Machine) bool { return m.Leader() == 0 })
	if len(machines) == 0 {
		return nil
	}
	const removeAll = `systemctl is-active --quiet ` + cluster.ManagerUnit + ` || exit 0
		schedules=$(warrenctl schedule ls -q 2>/dev/null || true); [ -z "$schedules" ] || warrenctl schedule rm $schedules
		services=$(warrenctl service ls -q); [ -z "$services" ] || warrenctl service rm $services`
	for _, m := range machines {
		if _, err := m.Run(s.ctx, "sh", "-ec", removeAll); err != nil {
			return err
		}
	}
	return s.awaitClean(machines)
}

// awaitClean waits until the machines contain no leftovers of containers. If awaitClean fails, its
// error lists the leftovers.
func (s *story) awaitClean(machines []*machine.Machine) error {
	return cluster.AwaitWithin(s.ctx, cleanAtMost, "the machines to be clean", func(ctx context.Context) error {
		return checkClean(ctx, machines)
	})
}

// checkClean looks for leftovers on all machines at the same time, and returns them as an error.
func checkClean(ctx context.Context, machines []*machine.Machine) error {
	var checks errgroup.Group
	left := make([]error, len(machines))
	for i, m := range machines {
		checks.Go(func() error {
			found, err := m.Leftovers(ctx)
			left[i] = err
			for _, line := range found {
				left[i] = errors.Join(left[i], fmt.Errorf("left on %s: %s", m.Name(), line))
			}
			return nil
		})
	}
	_ = checks.Wait()
	return errors.Join(left...)
}

// logJournals prints the last log lines of the daemons on all machines.
func logJournals(ctx context.Context, t interface{ Log(args ...any) }, lab *machine.Lab) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), journalsAtMost)
	defer cancel()
	for _, m := range lab.Machines() {
		for _, unit := range []string{cluster.ManagerUnit, cluster.AgentUnit, cluster.IngressUnit, acmeUnit} {
			journal, err := m.Journal(ctx, unit, 60)
			if err == nil && !strings.Contains(journal, "-- No entries --") {
				t.Log(fmt.Sprintf("%s on %s:\n%s", unit, m.Name(), journal))
			}
		}
	}
}

func (s *story) machine(name string) (*machine.Machine, error) {
	if m := s.lab.Machine(name); m != nil {
		return m, nil
	}
	return nil, fmt.Errorf("there is no machine %q", name)
}

// background is a command that runs in the background of a script.
type background struct {
	command *exec.Cmd
	output  *output
	cancel  context.CancelFunc
	done    chan struct{}
	err     error // of the command, once done is closed
}

func (s *story) startBackground(m *machine.Machine, args []string) (*background, error) {
	ctx, cancel := context.WithCancel(s.ctx)
	b := &background{command: m.Command(ctx, args...), output: &output{}, cancel: cancel, done: make(chan struct{})}
	b.command.Stdout, b.command.Stderr = b.output, b.output
	if err := b.command.Start(); err != nil {
		cancel()
		return nil, err
	}
	go func() {
		defer close(b.done)
		b.err = b.command.Wait()
	}()
	return b, nil
}

// names returns the names of the background commands, for an error message.
func (s *story) names() []string { return slices.Sorted(maps.Keys(s.background)) }

// output contains what a background command has printed so far.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}
