//go:build linux

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/cuemby/warren/test/machine"
)

// on prints a command, runs it on a machine and shows its output.
func (d *demo) on(ctx context.Context, m *machine.Machine, line string) error {
	fmt.Fprintf(d.out, "%s %s\n", d.paint("32", m.Name()+" #"), d.paint("1", line))
	command := m.Command(ctx, "sh", "-c", line)
	command.Stdout, command.Stderr = d.out, d.out
	started := time.Now()
	if err := command.Run(); err != nil {
		return fmt.Errorf("command on %s failed: %s: %w", m.Name(), line, err)
	}
	if took := time.Since(started); took > time.Second {
		d.remark("%s", rounded(took))
	}
	return nil
}

func (d *demo) onAll(ctx context.Context, m *machine.Machine, lines ...string) error {
	for _, line := range lines {
		if err := d.on(ctx, m, line); err != nil {
			return err
		}
	}
	return nil
}

func (d *demo) heading(text string) { fmt.Fprintf(d.out, "\n%s\n", d.paint("36", "── "+text)) }

func (d *demo) remark(format string, args ...any) {
	fmt.Fprintln(d.out, d.paint("2", "("+fmt.Sprintf(format, args...)+")"))
}

func (d *demo) paint(code, text string) string {
	if !d.colour {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

func rounded(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }
