//go:build linux

// Demo shows Warren at work: a cluster of three machines on this computer, a Compose file with a
// database, and the loss of a machine. It prints commands with their real output. "make demo" runs it.
//
// With the flag -keep, a background process keeps the cluster up until somebody runs the demo with
// the flag -remove. Start reading at the method `tell` in story.go.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	keep := flag.Bool("keep", false, "leave the cluster up")
	remove := flag.Bool("remove", false, "remove the cluster that was left up")
	holding := flag.Bool("hold", false, "be the process that holds a cluster left up (internal to -keep)")
	programs := flag.String("bin", "bin", "`directory` with Warren's programs")
	drawn := flag.String("picture", "", "also draw what is shown, as an SVG, in this `file`")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	var err error
	switch {
	case *drawn != "":
		err = draw(ctx, *programs, *drawn)
	case *remove:
		err = removeKept(ctx)
	case *holding:
		err = hold(ctx, *programs)
	case *keep:
		err = showAndKeep(ctx, *programs)
	default:
		err = show(ctx, *programs)
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}
