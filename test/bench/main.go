// Command bench measures Warren's performance on this machine. In the same run it measures what
// Warren is compared with: the floor, which is a small client that uses containerd directly, and
// optionally Docker Swarm.
//
// Every benchmark prints a table. It also adds its figures to a JSON object of names and numbers,
// so that the results of several runs can be compared. If the name of a figure ends in _ratio, the
// figure compares Warren with the floor: both are measured in turn, each pair gives one ratio, and
// the figure is the median of these ratios, followed by their range. Lower times are better, and
// higher rates are better.
//
// The command needs root, containerd and runc. It starts its own containerd, and removes everything
// at the end. Run it with `make bench RUN=regexp`.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"
)

// benchmark is one benchmark. It runs if its name matches the regular expression on the command
// line.
type benchmark struct {
	name    string
	measure func(context.Context, *bench) error
}

var benchmarks = []benchmark{
	{"start", measureStart},
	{"start_host", measureStartHost},
	{"crash", measureCrash},
	{"api", measureAPI},
	{"scheduler", measureScheduler},
	{"simulation", measureSimulation},
	{"memory", measureMemory},
	{"output", measureOutput},
	{"load100k", measureLoad},
	{"fleet", measureFleet},
	{"tables", measureTables},
	{"mesh", measureMesh},
	{"dashboard", measureDashboard},
	{"docker_api", measureDockerAPI},
	{"failover", measureFailover},
	{"failover_500", fleetFailover(typicalFleet)},
	{"failover_5000", fleetFailover(largeFleet)},
	{"elections", measureElections},
	{"overlay", measureThroughput},
	{"publish", measurePublish},
	{"vip", measureVIP},
	{"rule_change", measureRuleChange},
	{"endpoint_removed", measureEndpointRemoved},
	{"failed_requests", measureFailedRequests},
	{"rollout_50", measureRollout},
	{"rollout_failed", measureBadRelease},
	{"deploy", measureDeploy},
	{"deploy_small", measureSmallDeploy},
	{"deploy_file", measureFileChange},
	{"pause", measurePause},
	{"restart_waits", measureWaits},
	{"node_loss", measureNodeLoss},
	{"leader_loss", measureLeaderLoss},
	{"leader_machine", measureLeaderMachine},
	{"node_loss_500", measureFleetLoss},
	{"address", measureAddress},
	{"tunnels_new", measureNewTunnels},
	{"tunnels_return", measureReturnedTunnels},
	{"false_alarms", measureFalseAlarms},
	{"drain", measureDrain},
	{"probe", measureProbes},
	{"port_forward", measurePortForward},
	{"cp", measureCopy},
	{"exec", measureExec},
	{"ingress", measureIngress},
	{"route_change", measureRouteChange},
	{"image", measureImage},
	{"volume_start", measureVolumeStart},
	{"volume_backup", measureVolumeBackup},
	{"volume_move", measureVolumeMove},
	{"stack_backup_files", onBackupLab("files", measureStackBackup)},
	{"stack_backup_copy", onBackupLab("copy", measureStackBackup)},
	{"stack_backup_snapshot", onBackupLab("snapshot", measureStackBackup)},
	{"stack_backup_small", onBackupLab("copy", measureSmallFiles)},
	{"stack_backup_holes", onBackupLab("copy", measureHoles)},
	{"stack_databases_copy", onBackupLab("copy", measureDatabaseBackups)},
	{"stack_databases_snapshot", onBackupLab("snapshot", measureDatabaseBackups)},
	{"history_file", measureHistory},
	{"history_fleet", measureFleetHistory},
	{"stack_copy_postgres", onBackupLab("copy", measureStackCopy)},
	{"stack_copy_remains", onBackupLab("copy", measureCopyRemains)},
	{"git", onBackupLab("", measureGit)},
	{"mirror_goals", onGuests(measureMirror)},
	{"mirror_takeovers", onGuests(measureTakeovers)},
	{"swarm_leader_loss", measureSwarmLeaderLoss},
	{"swarm_start", onSwarm(measureSwarmStart)},
	{"swarm_crash", onSwarm(measureSwarmCrash)},
	{"swarm_rollout_50", onSwarm(measureSwarmRollout)},
	{"swarm_rollout_failed", onSwarm(measureSwarmBadRelease)},
	{"swarm_deploy", onSwarm(measureSwarmDeploy)},
	{"swarm_node_loss", onSwarm(measureSwarmNodeLoss)},
	{"swarm_drain", onSwarm(measureSwarmDrain)},
	{"swarm_probe", onSwarm(measureSwarmProbes)},
	{"swarm_output", onSwarm(measureSwarmOutput)},
}

// headline matches the benchmarks that run without the flag -run. To run all benchmarks, use
// `-run .`.
const headline = `^(start|crash|api|memory|fleet|failover|overlay|pause|node_loss|address|cp|ingress|volume_backup|` +
	`(swarm_)?(rollout_50|deploy|drain|leader_loss)|swarm_(crash|node_loss))$`

// bench contains what all benchmarks share, such as the results.
type bench struct {
	bin     string
	rounds  int
	load    time.Duration
	busy    int   // processes for each processor that measureElections keeps busy
	machine *host // created at first use
	figures map[string]float64

	// takeovers is how many takeovers measureTakeovers causes.
	takeovers int
	// scale multiplies the amount of data, or the number of backups, in the benchmarks of stack backups.
	scale float64

	swarmRoot string // root of Swarm's machines; empty if Swarm is not measured
	swarm     *swarm // created at first use
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run() (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	// The benchmark receives SIGPIPE if the program that reads its output, such as head, ends
	// early. It must ignore this signal, because it still has to remove its containers. It cannot
	// treat SIGPIPE as a request to stop either: the signal also arrives when a manager is killed
	// while the benchmark writes to it.
	signal.Ignore(syscall.SIGPIPE)
	pattern := flag.String("run", "", "measure what matches this regular expression, instead of the headline figures")
	file := flag.String("json", "build/bench.json", "where the figures are written")
	bin := flag.String("bin", "bin", "folder of the binaries to measure")
	rounds := flag.Int("rounds", 3, "rounds of each timing; the median is quoted")
	load := flag.Duration("load", 15*time.Second, "how long false_alarms, elections and each run of failed_requests last")
	busy := flag.Int("busy", 16, "busy processes for each processor during elections; 0 if the machine is already overloaded")
	takeovers := flag.Int("takeovers", 200, "number of takeovers in mirror_takeovers")
	scale := flag.Float64("scale", 1, "factor for the data of stack_backup_* (10 GB), and the backups of stack_databases_* (100)")
	swarmRoot := flag.String("swarm", "", "measure Docker Swarm as well, on machines with this root file system (swarmroot.sh)")
	other := flag.String("compare", "", "compare with the commit in this folder (compare.sh)")
	flag.Parse()
	chosen, err := regexp.Compile(cmp.Or(*pattern, headline))
	if err != nil {
		return fmt.Errorf("-run: %w", err)
	}
	if os.Geteuid() != 0 {
		return errors.New("the benchmarks start containers, which needs root: run this program as root")
	}
	if *other != "" {
		return comparison{other: *other, bin: *bin, rounds: max(1, *rounds), load: *load}.run(ctx, chosen)
	}
	b := &bench{
		bin: *bin, rounds: max(1, *rounds), load: *load, busy: *busy, takeovers: *takeovers, swarmRoot: *swarmRoot,
		scale: *scale, figures: map[string]float64{},
	}
	defer func() { err = errors.Join(err, b.close()) }()
	for _, m := range benchmarks {
		if !chosen.MatchString(m.name) {
			continue
		}
		fmt.Printf("\n%s\n", m.name)
		began := time.Now()
		if err := m.measure(ctx, b); err != nil {
			return fmt.Errorf("%s: %w", m.name, err)
		}
		fmt.Printf("  (%v)\n", time.Since(began).Round(time.Second))
	}
	return b.save(*file)
}

// row prints one figure as a row of the table, and stores it under its name.
func (b *bench) row(name string, value float64, unit, remark string) {
	b.figures[name] = value
	fmt.Printf("  %-28s %12.*f %-6s %s\n", name, digits(value), value, unit, remark)
}

func digits(v float64) int {
	switch {
	case v >= 1000:
		return 0
	case v >= 10:
		return 1
	}
	return 3
}

// save writes the figures of this run to the file. It keeps the figures of earlier runs that this
// run has not measured again.
func (b *bench) save(path string) error {
	all := map[string]float64{}
	if old, err := os.ReadFile(path); err == nil {
		if err := json.Unmarshal(old, &all); err != nil {
			return fmt.Errorf("read %s: %w", path, err)
		}
	}
	maps.Copy(all, b.figures)
	out, err := json.MarshalIndent(all, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, append(out, '\n'), 0o644)
}

func (b *bench) close() error {
	var errs []error
	if b.machine != nil {
		errs = append(errs, b.machine.close())
	}
	if b.swarm != nil {
		errs = append(errs, b.swarm.close())
	}
	return errors.Join(errs...)
}

func median[T cmp.Ordered](values []T) T {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[len(sorted)/2]
}
