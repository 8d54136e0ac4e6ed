//go:build linux

// Demo shows Warren at work: a cluster of three machines on this computer, a Compose file with a
// database, and the loss of a machine. It prints commands with their real output. "make demo" runs it.
//
// For "make demo KEEP=1", test/lab/lab.sh starts it with the flag -hold. Start reading at the method
// `tell` in story.go.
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
	hold := flag.String("hold", "", "keep the cluster up as a lab with this `name` (for test/lab/lab.sh)")
	programs := flag.String("bin", "bin", "`directory` with Warren's programs")
	drawn := flag.String("picture", "", "also draw what is shown, as an SVG, in this `file`")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	var err error
	switch {
	case *drawn != "":
		err = draw(ctx, *programs, *drawn)
	case *hold != "":
		err = showAndHold(ctx, *programs, *hold)
	default:
		err = show(ctx, *programs)
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}
