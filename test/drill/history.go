//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// changeWords contains what the history must say about a command, by the start of the command.
var changeWords = map[string]*regexp.Regexp{
	"stack deploy":   words("^deploy |call DeployStack"), // a deploy without a difference has only the call
	"stack rollback": words("^rollback |call RollBackStack"),
	"stack restore":  words("restored from a backup"),
	"stack copy":     words("call CopyStack"),
	"service scale":  words("scaled from|call ScaleService"),
	"node drain":     words("is being drained"),
	"volume move":    words("call MoveVolume"),
}

// checkHistory expects that the history names each lasting fault and each change within a minute.
func (d *drill) checkHistory(ctx context.Context) error {
	var entries []struct {
		Time time.Time `json:"time"`
		Text string    `json:"text"`
	}
	text, err := d.ctl(ctx, "history", "-o", "json")
	if err := errors.Join(err, json.Unmarshal([]byte(text), &entries)); err != nil {
		return fmt.Errorf("read the history: %w", err)
	}
	d.save("history.json", text)
	var missing []error
	checked := 0
	expect := func(what string, during span, machine string, says *regexp.Regexp) {
		checked++
		for _, e := range entries {
			near := span{during.from - time.Second, during.to + time.Minute}.contains(e.Time.Sub(d.start))
			if near && strings.Contains(e.Text, machine) && says.MatchString(e.Text) {
				return
			}
		}
		missing = append(missing, fmt.Errorf("it lacks %s %s at %s", what, machine, clock(during.from)))
	}
	d.with(func(t *timeline) {
		for _, f := range t.faults {
			// One fault can hide another one on the same machine.
			hidden := slices.ContainsFunc(t.faults, func(o fault) bool { return o.machine == f.machine && o.span != f.span && o.overlaps(f.span) })
			switch begin := (span{f.from, f.from}); {
			case hidden, slices.ContainsFunc(t.overloads, f.overlaps):
			case f.name == "leader-killed":
				expect(f.name, begin, "", words("was elected leader"))
			case f.cause != nil && f.to-f.from >= showTime:
				expect(f.name, begin, f.machine, f.cause)
			}
		}
		for _, c := range t.commands {
			for start, says := range changeWords {
				if c.exit == 0 && strings.HasPrefix(c.text, start) {
					expect(start, c.span, "", says)
				}
			}
		}
	})
	fmt.Printf("%s  The history names %d of %d faults and changes.\n", clock(d.now()), checked-len(missing), checked)
	d.expect("the history names each fault and each change", errors.Join(missing...))
	return nil
}
