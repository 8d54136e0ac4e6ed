//go:build linux

// Drill runs a real application on test machines, disturbs it at random while clients write, and
// checks from outside that no write is lost and that Warren tells the truth. "make drill" runs it.
//
// The actions (actions.go), the clients and the observer write what they do and see to a timeline.
// The checks (checks.go) are pure functions of this timeline. docs/design/drill.md describes them.
// Start reading at the method `run` in drill.go.
package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

func main() {
	if err := drillFromFlags(); err != nil {
		fmt.Fprintln(os.Stderr, "drill:", err)
		os.Exit(1)
	}
}

func drillFromFlags() error {
	var o options
	minutes := flag.Float64("minutes", 10, "begin new rounds of actions for this many minutes")
	flag.Uint64Var(&o.seed, "seed", 0, "seed for the choice of actions; 0 chooses a new seed")
	flag.StringVar(&o.only, "actions", "", "use only these actions, separated by commas: "+strings.Join(actionNames(), ", "))
	flag.BoolVar(&o.keepGoing, "keep-going", false, "continue after a violation, and list all violations at the end")
	flag.StringVar(&o.programs, "bin", "bin", "`directory` with Warren's programs")
	flag.StringVar(&o.results, "results", "build/drills", "`directory` for timelines and logs")
	flag.Parse()
	if *minutes <= 0 || flag.NArg() > 0 {
		return fmt.Errorf("expected only flags, and more than 0 minutes: see %s -help", os.Args[0])
	}
	o.length = time.Duration(*minutes * float64(time.Minute))
	if o.seed == 0 {
		o.seed = 1 + rand.Uint64N(1_000_000)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return runDrill(ctx, o)
}
