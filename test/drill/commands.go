//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/cuemby/warren/test/cluster"
)

// patience is the --timeout of commands. It is longer than any fault lasts.
const patience = "--timeout=4m"

// starting matches the reasons of a task that starts again after a command has stopped it.
const starting = "assigned|prepar|start|health|connections yet"

// application contains the variables of compose.yaml that a deploy keeps from the one before.
type application struct {
	release, dbSettings, etcdSettings int
	// deployed is the release that should run. It is older than `release` after a rollback.
	deployed int
	// failed means that the last deploy has failed, so that the user must deploy again.
	failed bool
}

// deploy deploys a new release, with more variables of the form NAME=VALUE.
func (d *drill) deploy(ctx context.Context, i intent, variables ...string) {
	a := &d.application
	a.release++
	a.deployed, i.works, i.release = a.release, true, a.release
	settings := fmt.Sprintf("REGISTRY=%s\nRELEASE=%d\nDB_SETTINGS=%d\nETCD_SETTINGS=%d\n",
		d.lab.Registry(), a.release, a.dbSettings, a.etcdSettings)
	d.expect("the user can write .env", os.WriteFile(d.desk.HostPath("/root/.env"), []byte(settings), 0o600))
	a.failed = d.commandWith(ctx, variables, i, "stack", "deploy", patience, "shop").exit != 0
}

func deployRelease(ctx context.Context, d *drill, s step) error {
	d.deploy(ctx, intent{}, fmt.Sprint("API_IMAGE=hello:", 1+s.variant%2))
	return nil
}

// restartsDatabase is the intent of a deploy that may replace the task of the database.
var restartsDatabase = intent{
	interrupts: db, notice: words(db + ".*is unavailable"), cause: words("stop|updat|" + starting),
}

func deployDatabase(ctx context.Context, d *drill, _ step) error {
	d.application.dbSettings++
	d.deploy(ctx, restartsDatabase)
	return nil
}

func deployEtcd(ctx context.Context, d *drill, _ step) error {
	d.application.etcdSettings++
	d.deploy(ctx, intent{})
	return nil
}

// deployBad returns the action that deploys a release with one of the mistakes, each of which is a
// variable of compose.yaml. No mistake may make a request fail.
func deployBad(mistakes ...string) func(context.Context, *drill, step) error {
	return func(ctx context.Context, d *drill, s step) error {
		d.deploy(ctx, intent{wrong: true}, mistakes[s.variant%len(mistakes)])
		return nil
	}
}

// rollBack deploys a release, and returns to the one before.
func rollBack(ctx context.Context, d *drill, _ step) error {
	before := d.application.deployed
	d.deploy(ctx, intent{})
	if !d.application.failed {
		pause(ctx, proofTime)
		back := d.command(ctx, intent{works: true, release: before}, "stack", "rollback", patience, "shop")
		d.application.deployed, d.application.failed = before, back.exit != 0
	}
	return nil
}

func scale(ctx context.Context, d *drill, s step) error {
	for _, replicas := range []int{1 + s.variant%3, len(nodes)} {
		d.command(ctx, intent{works: true}, "service", "scale", patience, api+"="+strconv.Itoa(replicas))
	}
	return nil
}

func drain(ctx context.Context, d *drill, s step) error {
	waits := intent{interrupts: db, notice: words(`will wait for.*` + db), cause: words("drain|" + starting)}
	if d.command(ctx, waits, "node", "drain", s.machine, patience).exit == 0 {
		// pgrep prints nothing if it finds no process, and if the machine is off.
		left, _ := d.lab.Machine(s.machine).Command(ctx, "pgrep", "--list-name", "--exact", "hello|etcd|postgres").Output()
		var err error
		if len(left) > 0 && !d.hasFault(s.machine) { // a node that is down cannot stop its tasks
			err = errors.New(oneLine(string(left)))
		}
		d.expect("no task runs on "+s.machine+" after its drain", err)
	}
	d.hold(ctx, s)
	return cluster.Await(ctx, "the end of the drain", func(ctx context.Context) error {
		if c := d.command(ctx, intent{}, "node", "activate", s.machine); c.exit != 0 {
			return fmt.Errorf("exit code %d", c.exit)
		}
		return nil
	})
}

// hasFault reports whether a machine has had a fault in this round.
func (d *drill) hasFault(name string) bool {
	return ask(d.recorder, func(t *timeline) bool {
		return len(filter(t.faults, func(f fault) bool { return f.machine == name && t.recovery(f.from) == never })) > 0
	})
}

// moveVolume moves the database to the step's machine, unless it is there already.
func moveVolume(ctx context.Context, d *drill, s step) error {
	at, err := d.ctl(ctx, "service", "ps", db, "--filter", "desired-state=running", "--format", "{{.Node}}")
	if err == nil && strings.TrimSpace(at) != s.machine {
		stops := intent{works: true, interrupts: db, notice: words("stop"), cause: words("mov|" + starting)}
		d.command(ctx, stops, "volume", "move", dbVolume, "--to", s.machine)
	}
	return nil
}

func backUp(ctx context.Context, d *drill, _ step) error {
	stops := intent{interrupts: db, cause: words("backup|" + starting)}
	d.command(ctx, stops, "volume", "backup", "--stop", "--force", dbVolume, "shop.tar.zst")
	return nil
}
