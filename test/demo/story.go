//go:build linux

package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/term"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/lab/holder"
	"github.com/cuemby/warren/test/machine"
)

//go:embed compose.yaml
var composeFile string

// webReplicas is the number of replicas of the service web in compose.yaml.
const webReplicas = 3

// These commands show only the columns that the picture needs.
const (
	listTasks    = `warrenctl stack ps shop --format 'table {{.Name}}\t{{.Node}}\t{{.CurrentState}}'`
	listManagers = `warrenctl manager ls --format 'table {{.Hostname}}\t{{.Status}}'`
)

// demo contains the machines of the demo's cluster, and the settings for printing.
type demo struct {
	lab        *machine.Lab
	m1, m2, m3 *machine.Machine
	out        io.Writer
	colour     bool
}

// The headings of the chapters that the picture in the README shows.
const (
	deployed = "A shop with three web servers and PostgreSQL is deployed"
	lost     = "The machine m1 loses its power"
)

var errInterrupted = errors.New("interrupted: the demo removes its machines and the cluster")

// show runs the whole demo. At the end it removes everything that the demo has created, even after
// an interruption.
func show(ctx context.Context, programs string) error {
	lab, err := machine.NewLab(ctx, machine.Options{BinDir: programs})
	if err != nil {
		return err
	}
	return errors.Join(newDemo(lab).tell(ctx), lab.Close())
}

// showAndHold runs the whole demo, and then keeps its cluster up as a lab with this name.
func showAndHold(ctx context.Context, programs, name string) error {
	return holder.Hold(ctx, name, programs, func(ctx context.Context, lab *machine.Lab) error {
		d := newDemo(lab)
		if err := d.tell(ctx); err != nil {
			return err
		}
		d.heading("The cluster stays up as a lab")
		return nil
	})
}

// draw runs the whole demo like show, and also writes a picture of two chapters to a file.
func draw(ctx context.Context, programs, to string) error {
	lab, err := machine.NewLab(ctx, machine.Options{BinDir: programs})
	if err != nil {
		return err
	}
	d := newDemo(lab)
	var output strings.Builder
	d.out, d.colour = io.MultiWriter(os.Stdout, &output), true
	if err := errors.Join(d.tell(ctx), d.lab.Close()); err != nil {
		return err
	}
	return os.WriteFile(to, []byte(picture(output.String(), deployed, lost)), 0o644)
}

func newDemo(lab *machine.Lab) *demo {
	colour := term.IsTerminal(int(os.Stdout.Fd())) && os.Getenv("NO_COLOR") == ""
	return &demo{lab: lab, out: os.Stdout, colour: colour}
}

// tell runs the chapters of the demo one after the other.
func (d *demo) tell(ctx context.Context) error {
	for _, chapter := range []func(context.Context) error{d.start, d.deploy, d.lose, d.regain} {
		if err := chapter(ctx); err != nil {
			if ctx.Err() != nil {
				return errInterrupted // the interruption also ended the command that failed
			}
			return err
		}
	}
	return nil
}

// start creates the cluster, and meanwhile fills the registry.
func (d *demo) start(ctx context.Context) error {
	d.heading("Three test machines form a cluster; each is a manager and a node")
	started := time.Now()
	both, starting := errgroup.WithContext(ctx)
	both.Go(func() error { return cluster.StartTrio(starting, d.lab) })
	both.Go(func() error { return d.pushImages(starting) })
	if err := both.Wait(); err != nil {
		return err
	}
	d.m1, d.m2, d.m3 = d.lab.Machine("m1"), d.lab.Machine("m2"), d.lab.Machine("m3")
	d.remark("booted and joined in %s", rounded(time.Since(started)))
	return d.on(ctx, d.m2, "warrenctl node ls")
}

func (d *demo) pushImages(ctx context.Context) error {
	web, err := image.Build(ctx, "1")
	if err != nil {
		return err
	}
	database, err := image.Postgres(ctx, "test/image/postgres.sh")
	if err != nil {
		return err
	}
	if err := image.Push(ctx, web["1"], d.lab.Registry()+"/hello:1", d.lab.RegistryTransport()); err != nil {
		return err
	}
	return image.Push(ctx, database, d.lab.Registry()+"/postgres:15", d.lab.RegistryTransport())
}

// deploy deploys the Compose file, and stores two orders in its database.
func (d *demo) deploy(ctx context.Context) error {
	d.heading("A Compose file")
	text := strings.ReplaceAll(composeFile, "${REGISTRY}", d.lab.Registry())
	if err := os.WriteFile(d.m2.HostPath("/root/compose.yaml"), []byte(text), 0o644); err != nil {
		return err
	}
	if err := d.on(ctx, d.m2, "cat compose.yaml"); err != nil {
		return err
	}
	d.heading(deployed)
	return d.onAll(ctx, d.m2, "warrenctl stack deploy -q -c compose.yaml shop", listTasks, d.order("apples"), d.order("bread"))
}

// order returns the command that stores an order. The answer lists all orders.
func (d *demo) order(item string) string {
	return fmt.Sprintf("curl -fsS -d item=%s %s:8080/orders", item, d.m2.IP())
}

// lose cuts the power of the first machine, and shows what the other two do.
func (d *demo) lose(ctx context.Context) error {
	d.heading(lost)
	leader, err := d.m2.Run(ctx, "sh", "-c", listManagers+` | awk '$2 == "Leader" { printf $1 }'`)
	if err != nil {
		return err
	}
	cut := time.Now()
	if err := d.m1.Kill(); err != nil {
		return err
	}
	if err := awaitWebServers(ctx, d.m2, d.m3); err != nil {
		return err
	}
	d.remark("the leader was %s; %s after the power cut, all %d web servers run on m2 and m3", leader, rounded(time.Since(cut)), webReplicas)
	if err := d.awaitReport(ctx); err != nil {
		return err
	}
	if err := d.onAll(ctx, d.m2, listManagers, listTasks, d.order("cheese")); err != nil {
		return err
	}
	d.remark("volumes are not replicated: if m3 is lost, the database waits until m3 returns or you restore a backup")
	return nil
}

// regain boots the lost machine again.
func (d *demo) regain(ctx context.Context) error {
	d.heading("The machine m1 boots again, and rejoins by itself")
	if err := d.m1.PowerOn(ctx); err != nil {
		return err
	}
	if err := cluster.AwaitNodes(ctx, d.m2, 3); err != nil {
		return err
	}
	return d.on(ctx, d.m2, "warrenctl node ls")
}

// awaitWebServers waits until these machines together run the processes of all web servers.
func awaitWebServers(ctx context.Context, machines ...*machine.Machine) error {
	return cluster.Await(ctx, "the web servers", func(ctx context.Context) error {
		running := 0
		for _, m := range machines {
			pids, err := m.Command(ctx, "pgrep", "--exact", "hello").Output()
			if _, none := errors.AsType[*exec.ExitError](err); err != nil && !none {
				return err
			}
			running += len(strings.Fields(string(pids)))
		}
		if running < webReplicas {
			return fmt.Errorf("%d of %d run", running, webReplicas)
		}
		return nil
	})
}

// awaitReport waits until the managers know that all web servers run, and that m1 does not answer. A
// new leader counts a manager as reachable until its first heartbeat has failed.
func (d *demo) awaitReport(ctx context.Context) error {
	return cluster.Await(ctx, "the report about the web servers and m1", func(ctx context.Context) error {
		lists, err := d.m2.Run(ctx, "sh", "-ec", "warrenctl service ls; "+listManagers)
		running := strings.Contains(lists, fmt.Sprintf(" %d/%[1]d", webReplicas))
		if err == nil && (!running || !strings.Contains(lists, "Unreachable")) {
			err = errors.New(lists)
		}
		return err
	})
}
