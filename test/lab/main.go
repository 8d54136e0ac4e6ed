//go:build linux

// Lab is the background process that keeps the cluster of "make lab" up. lab.sh starts it; see
// docs/design/lab.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/lab/holder"
)

func main() {
	name := flag.String("hold", "", "`name` of the lab")
	flag.Parse()
	if *name == "" {
		fmt.Fprintln(os.Stderr, `lab: only test/lab/lab.sh starts this program: run "make lab"`)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	fmt.Fprintln(os.Stderr, "lab: booting three machines")
	err := holder.Hold(ctx, *name, "bin", cluster.StartTrio)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "lab:", err)
		os.Exit(1)
	}
}
