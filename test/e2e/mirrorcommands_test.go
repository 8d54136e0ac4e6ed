//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/machine"
	"github.com/cuemby/warren/test/mirrored"
)

// commands returns the commands for the scripts in the folder mirrors: those of all scripts, and these.
//
//	volume STATE [M]       wait until the volume db has this state, such as degraded, and this writer
//	writes M               wait until the database on this guest has confirmed new rows
//	stalls D               for the duration D, no guest may confirm a new row
//	sql QUERY              run SQL; the last row becomes stdout
//	load off|on            stop or start the database's clients, which slow down the guests
//	rows                   fail if a confirmed row is missing
//	lost                   the number of missing rows becomes stdout; later checks ignore these rows
//	check                  run the checks of a script's end now
//	database [FLAG...]     create the service db again, with these flags, on a new volume db
//	power cut|on M...      cut the power of all these machines at once, or boot them
//	guest pause|resume M   freeze a guest, or let it continue
//	guest add M            boot another guest and join it to the cluster
//	link cut|heal M [M]    cut or heal the link between two machines, or all links of one machine.
//	                       The clients of the database still reach it
//	link limit M RATE      limit what a guest sends, as in 50mbit, until "link unlimit M"
//	paused below D         fail if the database has paused for longer than D since the last "writes"
//	configure M YAML       replace the settings of warren-mirror on a guest, and restart it
//	manual HEADING         write the commands in a section of the manual to the files step1, step2...
//	disk fail|hang|repair|fill|free M
//	                       change the disk on which a guest has its copies
//	lead M                 restart the leader until the manager on this machine leads
func (p *pair) commands() map[string]func(*testscript.TestScript, bool, []string) {
	all := maps.Clone(commands)
	for name, do := range map[string]func(*story, []string) error{
		"volume": p.awaitVolume, "writes": p.awaitWrites, "stalls": p.stalls, "database": p.recreate,
		"power": changePower, "guest": p.changeGuest, "link": p.changeLink, "disk": changeDisk, "lead": p.makeLeader,
		"configure": configureMirror, "paused": p.checkPause, "load": p.changeLoad,
		"rows":  func(s *story, _ []string) error { return p.db.CheckRows(s.ctx) },
		"check": func(s *story, _ []string) error { defer p.db.StartLoad(p.ctx); return p.check() },
	} {
		all[name] = tell(do)
	}
	all["sql"] = func(ts *testscript.TestScript, _ bool, args []string) {
		row, err := p.db.Query(p.ctx, strings.Join(args, " "))
		ts.Check(err)
		fmt.Fprintln(ts.Stdout(), row)
	}
	all["lost"] = func(ts *testscript.TestScript, _ bool, _ []string) {
		lost, err := p.db.ForgetLostRows(p.ctx)
		ts.Check(err)
		fmt.Fprintln(ts.Stdout(), len(lost))
	}
	all["manual"] = func(ts *testscript.TestScript, _ bool, args []string) {
		ts.Check(writeSteps(ts.MkAbs("step"), strings.Join(args, " ")))
	}
	for name, do := range all {
		all[name] = func(ts *testscript.TestScript, neg bool, args []string) {
			p.cluster.Logf("> %s %s", name, strings.Join(args, " "))
			do(ts, neg, args)
		}
	}
	return all
}

// machines returns the machines with these names. There must be between `least` and `most` names.
func (s *story) machines(names []string, least, most int) ([]*machine.Machine, error) {
	if len(names) < least || len(names) > most {
		return nil, errUsage
	}
	var machines []*machine.Machine
	for _, name := range names {
		m, err := s.machine(name)
		if err != nil {
			return nil, err
		}
		machines = append(machines, m)
	}
	return machines, nil
}

// verbAndMachines is like machines, for arguments whose first word is not a machine.
func (s *story) verbAndMachines(args []string, least, most int) (string, []*machine.Machine, error) {
	if len(args) == 0 {
		return "", nil, errUsage
	}
	machines, err := s.machines(args[1:], least, most)
	return args[0], machines, err
}

func (p *pair) awaitVolume(s *story, args []string) error {
	name, machines, err := s.verbAndMachines(args, 0, 1)
	state, known := warrenv1.MirrorState_value["MIRROR_STATE_"+strings.ToUpper(name)]
	if err != nil || !known {
		return errors.Join(err, errUsage)
	}
	writer := append(machines, nil)[0]
	_, err = p.cluster.AwaitState(s.ctx, p.db.Name, warrenv1.MirrorState(state), writer)
	return err
}

func (p *pair) awaitWrites(s *story, args []string) error {
	machines, err := s.machines(args, 1, 1)
	if err != nil {
		return err
	}
	defer func() { p.written = time.Now() }()
	return p.db.AwaitWrites(s.ctx, machines[0])
}

func (p *pair) checkPause(s *story, args []string) error {
	if len(args) != 2 || args[0] != "below" {
		return errUsage
	}
	limit, err := time.ParseDuration(args[1])
	rows := p.db.Rows(p.written)
	if err != nil || len(rows) == 0 {
		return errors.Join(err, errors.New("the database has confirmed no row"))
	}
	if err := p.db.AwaitWrites(s.ctx, rows[0].Guest); err != nil { // so that a pause at the end counts
		return err
	}
	longest := p.db.LongestPause(p.written)
	p.cluster.Logf("%d rows in %v, and the longest pause was %v", len(rows), time.Since(p.written), longest)
	for _, row := range rows {
		if took := row.Confirmed.Sub(row.Sent); took > limit/4 {
			p.cluster.Logf("the row of %s took %v", row.Sent.Format(time.TimeOnly), took)
		}
	}
	if longest > limit {
		return fmt.Errorf("the database has paused for %v", longest)
	}
	return nil
}

func configureMirror(s *story, args []string) error {
	if len(args) != 2 {
		return errUsage
	}
	m, err := s.machine(args[0])
	if err == nil {
		const script = `mkdir -p /etc/warren; echo "$0" >/etc/warren/mirror.yaml; systemctl restart warren-mirror`
		_, err = m.Run(s.ctx, "sh", "-ec", script, args[1])
	}
	return err
}

// writeSteps writes each block of commands in a section of the manual to a numbered file.
func writeSteps(prefix, heading string) error {
	page, err := os.ReadFile("../../docs/mirrored-volumes.md")
	_, section, found := strings.Cut(string(page), "\n## "+heading+"\n")
	if err != nil || !found {
		return errors.Join(err, errors.New("the manual has no such section"))
	}
	section, _, _ = strings.Cut(section, "\n## ")
	blocks, err := steps(section, nil)
	for i, block := range blocks {
		err = errors.Join(err, os.WriteFile(prefix+strconv.Itoa(i+1), []byte(block.text+"\n"), 0o644))
	}
	return err
}

// limitLink limits the rate at which a guest sends. Like a switch, it queues packets for at most 50 ms.
func limitLink(s *story, verb, name string, rate ...string) error {
	m, err := s.machine(name)
	command := []string{"tc", "qdisc", "delete", "dev", "eth0", "root"}
	if verb == "limit" {
		command = append([]string{"tc", "qdisc", "replace", "dev", "eth0", "root", "tbf", "burst", "128k", "latency", "50ms", "rate"}, rate...)
	}
	if err == nil {
		_, err = m.Run(s.ctx, command...)
	}
	return err
}

func (p *pair) stalls(s *story, args []string) error {
	began := time.Now()
	length, err := time.ParseDuration(strings.Join(args, " "))
	if err != nil {
		return err
	}
	select {
	case <-time.After(length):
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
	if rows := p.db.Rows(began); len(rows) > 0 {
		return fmt.Errorf("%s has confirmed %d rows", rows[0].Guest.Name(), len(rows))
	}
	return nil
}

func (p *pair) recreate(s *story, flags []string) error {
	p.db.StopLoad()
	db, err := p.cluster.CreateDatabase(s.ctx, p.db.Name, 5432, flags...)
	if err == nil {
		p.db = db
		p.db.StartLoad(p.ctx)
	}
	return err
}

func changePower(s *story, args []string) error {
	verb, machines, err := s.verbAndMachines(args, 1, len(args))
	switch {
	case err != nil:
		return err
	case verb == "cut":
		// No guest may notice that another one is off.
		for _, m := range machines {
			if m.IsVM() && len(machines) > 1 {
				err = errors.Join(err, m.Pause())
			}
		}
		return errors.Join(err, mirrored.Each(machines, (*machine.Machine).Kill))
	case verb == "on":
		return mirrored.Each(machines, func(m *machine.Machine) error { return m.PowerOn(s.ctx) })
	}
	return errUsage
}

func (p *pair) changeGuest(s *story, args []string) error {
	if len(args) == 2 && args[0] == "add" {
		defer p.db.StartLoad(p.ctx) // with a client for the new guest
		return p.cluster.AddGuests(s.ctx, args[1])
	}
	verb, machines, err := s.verbAndMachines(args, 1, 1)
	switch {
	case err != nil:
		return err
	case verb == "pause":
		return machines[0].Pause()
	case verb == "resume":
		return machines[0].Resume()
	}
	return errUsage
}

func (p *pair) changeLink(s *story, args []string) error {
	if len(args) > 1 && (args[0] == "limit" || args[0] == "unlimit") {
		return limitLink(s, args[0], args[1], args[2:]...)
	}
	verb, machines, err := s.verbAndMachines(args, 1, 2)
	switch {
	case err != nil || verb != "cut" && verb != "heal":
		return errors.Join(err, errUsage)
	case len(machines) == 1:
		return p.cluster.Isolate(s.ctx, machines[0], verb == "cut")
	case verb == "cut":
		return machines[0].CutLink(s.ctx, machines[1])
	}
	return machines[0].HealLink(s.ctx, machines[1])
}

func changeDisk(s *story, args []string) error {
	verb, machines, err := s.verbAndMachines(args, 1, 1)
	if err != nil {
		return err
	}
	m := machines[0]
	change := map[string]func() error{
		"fail": m.FailDisk, "hang": m.HangDisk, "repair": m.RepairDisk, "fill": m.FillData, "free": m.FreeData,
	}[verb]
	if change == nil {
		return errUsage
	}
	return change()
}

func (p *pair) makeLeader(s *story, args []string) error {
	machines, err := s.machines(args, 1, 1)
	if err != nil {
		return err
	}
	return cluster.AwaitWithin(s.ctx, mirrored.AwaitAtMost, "a new leader", func(ctx context.Context) error {
		managers, err := p.cluster.Ctl(ctx, "manager", "ls", "--format", "{{.Hostname}} {{.Status}}")
		leader := leaderLine.FindStringSubmatch(managers)
		lagging := slices.ContainsFunc(strings.Split(strings.TrimSpace(managers), "\n"), func(line string) bool {
			return !leaderLine.MatchString(line) && !followerLine.MatchString(line)
		})
		if err != nil || leader == nil || lagging {
			return errors.Join(err, errors.New(managers))
		}
		if leader[1] == machines[0].Name() {
			return nil
		}
		// Stop the other follower first, so that the leader can only transfer the leadership to the wanted
		// manager. That follower then has an older log, and cannot win an election after its start.
		var others []string
		for line := range strings.Lines(strings.TrimSpace(managers)) {
			if name := strings.Fields(line)[0]; name != leader[1] && name != machines[0].Name() {
				others = append(others, name)
			}
		}
		others = append(others, leader[1])
		for _, verb := range []string{"stop", "start"} {
			for _, name := range others {
				_, failed := s.lab.Machine(name).Run(ctx, "systemctl", verb, cluster.ManagerUnit)
				err = errors.Join(err, failed)
			}
		}
		return errors.Join(err, errors.New(managers))
	})
}

func (p *pair) changeLoad(_ *story, args []string) error {
	switch strings.Join(args, " ") {
	case "on":
		p.db.StartLoad(p.ctx)
	case "off":
		p.db.StopLoad()
	default:
		return errors.New("usage: load off|on")
	}
	return nil
}
