//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/machine"
)

// daemon says where a daemon provides its metrics and its profiles.
type daemon struct {
	name, port, socket string
	on                 []string
}

var daemons = []daemon{
	{cluster.ManagerUnit, "7422", "/run/warren/manager.sock", managers},
	{cluster.AgentUnit, "7423", "/run/warren/agent.sock", nodes},
	{cluster.IngressUnit, "7424", "", nodes},
}

// gauges contains the metrics that are compared, with the names and the units of their figures.
var gauges = map[string]struct {
	name string
	unit float64
}{
	"go_memstats_heap_alloc_bytes": {"memory", 1 << 20},
	"go_goroutines":                {"goroutines", 1},
	"process_open_fds":             {"files", 1},
}

// measure returns what the daemons use. It saves their goroutines and the packet rules in files whose
// names begin with `when`.
func (d *drill) measure(ctx context.Context, when string) (resources, error) {
	figures := map[string]float64{}
	for _, name := range nodes {
		m := d.lab.Machine(name)
		for _, daemon := range daemons {
			if slices.Contains(daemon.on, name) {
				if err := d.measureDaemon(ctx, m, daemon, when, figures); err != nil {
					return resources{}, err
				}
			}
		}
		rules, err := m.Command(ctx, "nft", "--json", "list", "ruleset").Output()
		if err != nil {
			return resources{}, fmt.Errorf("list the packet rules of %s: %w", name, err)
		}
		if figures["rules of "+name], err = countRules(rules); err != nil {
			return resources{}, fmt.Errorf("count the packet rules of %s: %w", name, err)
		}
		d.save(when+"-"+name+"-rules.json", string(rules))
	}
	return resources{d.now(), figures}, nil
}

func (d *drill) measureDaemon(ctx context.Context, m *machine.Machine, daemon daemon, when string, figures map[string]float64) error {
	if daemon.socket != "" {
		// The heap profile is requested for its garbage collection.
		goroutines, err := m.Run(ctx, "curl", "-fsS", "--unix-socket", daemon.socket,
			"-o", "/dev/null", "http://daemon/debug/pprof/heap?gc=1", "http://daemon/debug/pprof/goroutine?debug=1")
		if err != nil {
			return err
		}
		d.save(when+"-"+m.Name()+"-"+daemon.name+".goroutines", goroutines)
	}
	metrics, err := m.Run(ctx, "curl", "-fsS", "http://127.0.0.1:"+daemon.port+"/metrics")
	if err != nil {
		return err
	}
	for metric, gauge := range gauges {
		_, rest, _ := strings.Cut(metrics, "\n"+metric+" ")
		text, _, _ := strings.Cut(rest, "\n")
		value, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return fmt.Errorf("read the metric %s of %s on %s: %w", metric, daemon.name, m.Name(), err)
		}
		figures[gauge.name+" of "+daemon.name] += value / gauge.unit
	}
	return nil
}

// countRules counts the tables, chains, rules, sets and maps in the JSON output of nft, and the
// elements of the sets and maps.
func countRules(ruleset []byte) (count float64, err error) {
	var parsed struct {
		Nftables []map[string]struct{ Elem []json.RawMessage }
	}
	err = json.Unmarshal(ruleset, &parsed)
	for _, entry := range parsed.Nftables {
		for _, object := range entry {
			count += float64(1 + len(object.Elem))
		}
	}
	return count, err
}
