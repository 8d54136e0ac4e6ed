//go:build linux

// Lab is the background process that keeps the cluster of "make lab" up. lab.sh starts it; see
// docs/design/lab.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/lab/holder"
	"github.com/cuemby/warren/test/machine"
	"github.com/cuemby/warren/test/mirrored"
)

func main() {
	name := flag.String("hold", "", "`name` of the lab")
	flag.Parse()
	if *name == "" {
		fmt.Fprintln(os.Stderr, `lab: only test/lab/lab.sh starts this program: run "make lab"`)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	start := cluster.StartTrio
	if strings.HasPrefix(*name, "mirrors") {
		start = startWithGuests
	}
	fmt.Fprintln(os.Stderr, "lab: booting three machines")
	err := holder.Hold(ctx, *name, "bin", start)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "lab:", err)
		os.Exit(1)
	}
}

// startWithGuests starts the cluster on which the stories of mirrored volumes run.
func startWithGuests(ctx context.Context, lab *machine.Lab) error {
	fmt.Fprintln(os.Stderr, "lab: the emulated nodes v1 and v2 need some minutes")
	_, err := mirrored.StartIn(ctx, lab, mirrored.Options{PostgresScript: "test/image/postgres.sh", Log: io.Discard})
	return err
}
