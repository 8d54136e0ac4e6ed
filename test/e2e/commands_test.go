//go:build linux

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/machine"
)

// commands are the script commands that this package adds to those of testscript. $HELLO is the
// test image without its tag (:1 and :2 are two versions of it), $REGISTRY is the registry that has
// the image, $M1 is the address of machine m1 once it has booted, and so on.
//
//	cluster [--FLAG=VALUE...] M...
//	                       boot machines and start an agent on each; the first machine also runs the
//	                       manager, whose cluster is initialised with the flags; wait until all
//	                       nodes are ready and can reach each other on the overlay
//	join M...              boot machines that run an agent of that cluster
//	btrfs M                like join, for a machine whose /var/lib/warren is on btrfs
//	managers M...          start a manager on each of these booted machines, one after the other,
//	                       and join it to the cluster
//	leader                 wait until a manager is the leader and reaches another one; $LEADER and
//	                       $FOLLOWER become the names of their machines. On a busy host, leadership
//	                       can move at any time, so scripts must not assume that m1 leads
//	connect straight|ipv6|translated
//	                       set how machines that boot from now on are connected: by a plain cable
//	                       (the default); with IPv6 and no IPv4; or each behind a router of its own
//	                       that translates addresses, so that other machines cannot reach $M
//	machines M...          boot machines with no daemon running
//	agent M [--FLAG=VALUE...]
//	                       start an agent with these flags in addition to the usual ones, and
//	                       replace a running agent; it joins a cluster by itself only if the flags
//	                       name one
//	share M PATH M PATH    copy a file from the first machine to the second
//	on M COMMAND...        run a command on a machine; stdout, stderr and ! work as for exec
//	exits N on M COMMAND...
//	                       run a command on a machine; it must end with exit status N
//	in M TASK ARG...       run the image's program with these arguments inside the container of a
//	                       task on that machine; TASK is web.1, or web for any task of that service.
//	                       "in M TASK ARG..." can replace "on M COMMAND..." in all commands here
//	put FILE on M PATH     copy a file of the script to a machine
//	until RE on M COMMAND...
//	                       repeat a command on a machine until its output matches the regular
//	                       expression; that output becomes stdout. "! until" repeats the command
//	                       until it succeeds and its output does not match
//	until RE*N ...         repeat until the expression matches exactly N times
//	until RE within D on M COMMAND...
//	                       fail if this takes longer than the duration D
//	start NAME on M COMMAND...
//	                       run a command in the background, under a name of its own
//	until RE of NAME       wait until the output of a background command matches
//	finish NAME            wait for the end of a background command; its output becomes stdout
//	interrupt NAME         send a background command the signal that Ctrl-C sends
//	unit kill|stop|start M UNIT
//	                       send SIGKILL to the main process of a systemd service, stop the service
//	                       cleanly, or start it
//	machine kill|boot|shutdown|partition|heal M
//	                       cut the power, power on, power off cleanly, disconnect the network cable,
//	                       or connect it again
//	arp watch              record the ARP packets of the running machines, until each loses its power
//	arp below N            fail if a machine has sent N of them in one second; the announcements since
//	                       the last such command become stdout
//	clean [-now] M...      wait until no container has left anything on the machines, except
//	                       output; -now does not wait
//	postgres
//	                       put an image with PostgreSQL into the registry, as $POSTGRES
//	apps
//	                       put an image with the servers of real stacks into the registry, as $APPS
//	examples M OLD=NEW...  copy examples/ to /root/examples, with test images instead of the public ones,
//	                       and NEW instead of OLD. The commands of each section of a README become a
//	                       script such as /root/readme/php/get-the-data, which deletes itself when it runs
//	docker M...
//	                       copy Docker's command line to the machines, as docker (20.10) and docker26
//	registry lock USER PASSWORD
//	                       make the registry require this user name and password
//	layered TAG...         put images $HELLO:TAG into the registry: version 2, each with a new layer
//	downloads hold|release make the registry delay all downloads of layers, or continue them
//	s3 for M...            run an S3 server with the bucket "backups"; $S3 becomes its endpoint, and
//	                       $BUCKET its folder on this computer. The machines get its keys in
//	                       /root/s3, and a passphrase in /root/phrase
//	s3 hold|refuse RE      delay or refuse the requests whose "METHOD PATH" matches, until "s3 release"
//	s3 reached             wait until such a request has arrived
//	remember NAME RE       set $NAME to the first group of the expression in stdout or stderr
//	ingress M...           start warren-ingress on these booted machines; $MANAGES becomes the name
//	                       of the machine among them that manages the certificates, and $OTHER that
//	                       of another one
//	thief M REGISTRY...    use the identity.pem of a machine, whose agent must not run, as a thief of this
//	                       file would; the names of all secrets, files and registry logins that the
//	                       managers send become stdout. "! thief" expects that they refuse the identity
//	page open M NAME       open the address that the background command NAME on machine M has printed,
//	                       in a browser on this computer
//	page open M https://HOST
//	                       open the address in the browser; M runs warren-ingress
//	page visit PATH        open another path of the same address
//	page shows TEXT        wait until the page shows the text
//	page matches REGEXP    wait until the text of the page matches
//	page click TEXT        click the button or link with this text
//	page fill NAME TEXT    replace the text in the field with this name
//	page type TEXT         type the text and Enter into the element that has the focus
//	page delay D           delay each further call of the page by the duration D, until the next visit
//	page picture light|dark FILE
//	                       save a picture of the page to a file in $PICTURES, if this variable is set
//	acme M                 boot a machine that runs a CA for tests (Pebble); $ACME becomes the URL of
//	                       its ACME directory. The CA finds host names only in its /etc/hosts
//	git M                  make a booted machine a Git server (test/cluster/gitserver.sh); $SSH and $HTTPS
//	                       become its URLs, and $HOSTKEY the fingerprint of its key
//	provider               run an identity provider, whose URL becomes $PROVIDER; it signs in anna,
//	                       who belongs to the group ops
//	checkout [--next] M... make /root on the machines look like Warren's repository after
//	                       "make packages"; with --next, for a later release
var commands = map[string]func(*testscript.TestScript, bool, []string){
	"cluster":   tell(startCluster),
	"join":      tell(joinCluster),
	"btrfs":     tell(joinOnBtrfs),
	"s3":        tell(useS3),
	"git":       startGit,
	"remember":  remember,
	"managers":  tell(startManagers),
	"leader":    findLeader,
	"machines":  tell(func(s *story, args []string) error { _, err := s.lab.BootAll(s.ctx, args...); return err }),
	"agent":     tell(startAgent),
	"share":     tell(shareFile),
	"on":        runOn,
	"in":        runIn,
	"exits":     runExiting,
	"put":       putFile,
	"until":     runUntil,
	"start":     tell(startInBackground),
	"finish":    finish,
	"interrupt": tell(interrupt),
	"unit":      tell(changeUnit),
	"machine":   tell(changeMachine),
	"arp":       useARP,
	"clean":     tell(awaitClean),
	"connect":   tell(connectBy),
	"registry":  tell(changeRegistry),
	"layered":   tell(pushLayered),
	"downloads": tell(changeDownloads),
	"postgres":  tell(pushPostgres),
	"apps":      tell(pushApps),
	"examples":  tell(putExamples),
	"docker":    tell(copyDocker),
	"acme":      tell(startACME),
	"provider":  tell(startProvider),
	"ingress":   startIngress,
	"thief":     runThief,
	"page":      usePage,
	"checkout":  tell(putCheckout),
}

var errUsage = errors.New("wrong arguments: see the list of commands in test/e2e")

func storyOf(ts *testscript.TestScript) *story { return ts.Value(storyKey{}).(*story) }

// tell converts the Go function `do` to a script command. If `do` returns an error, the script
// fails.
func tell(do func(*story, []string) error) func(*testscript.TestScript, bool, []string) {
	return func(ts *testscript.TestScript, neg bool, args []string) {
		if neg {
			ts.Fatalf("this command cannot be negated")
		}
		s := storyOf(ts)
		ts.Check(do(s, args))
		for _, m := range s.lab.Machines() {
			ts.Setenv(strings.ToUpper(m.Name()), m.IP().String())
		}
		ts.Setenv("REGISTRY", s.lab.Registry())
		ts.Setenv("HELLO", s.lab.Registry()+"/hello")
		ts.Setenv("POSTGRES", s.lab.Registry()+"/postgres:15")
		ts.Setenv("APPS", s.lab.Registry()+"/apps:1")
		ts.Setenv("ACME", s.acme)
		ts.Setenv("PROVIDER", s.provider)
		if s.s3 != nil {
			ts.Setenv("S3", s.s3.endpoint)
			ts.Setenv("BUCKET", s.lab.Bucket())
		}
	}
}

func remember(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("%v", errUsage)
	}
	wanted, err := regexp.Compile("(?m)" + args[1])
	ts.Check(err)
	match := wanted.FindStringSubmatch(ts.ReadFile("stdout") + ts.ReadFile("stderr"))
	if len(match) < 2 {
		ts.Fatalf("no match for %#q", args[1])
	}
	ts.Setenv(args[0], match[1])
}

func pushPostgres(s *story, args []string) error {
	if len(args) > 0 {
		return errUsage
	}
	built, err := image.Postgres(s.ctx, "../image/postgres.sh")
	if err != nil {
		return err
	}
	return image.Push(s.ctx, built, s.lab.Registry()+"/postgres:15", s.lab.RegistryTransport())
}

func copyDocker(s *story, machines []string) error {
	programs, err := image.DockerCommands(s.ctx, "../image/dockercli.sh")
	if err != nil {
		return err
	}
	for name, path := range map[string]string{"docker": programs[0], "docker26": programs[1]} {
		program, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, ref := range machines {
			m, err := s.machine(ref)
			if err != nil {
				return err
			}
			if err := os.WriteFile(m.HostPath("/usr/bin/"+name), program, 0o700); err != nil { //nolint:gosec // it is a program
				return err
			}
		}
	}
	return nil
}

func pushApps(s *story, args []string) error {
	if len(args) > 0 {
		return errUsage
	}
	built, err := image.Apps(s.ctx, "../image/apps.sh")
	if err != nil {
		return err
	}
	return image.Push(s.ctx, built, s.lab.Registry()+"/apps:1", s.lab.RegistryTransport())
}

func startCluster(s *story, args []string) error {
	names := slices.DeleteFunc(slices.Clone(args), isFlag)
	flags := slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return !isFlag(arg) })
	if len(names) == 0 {
		return errUsage
	}
	machines, err := s.lab.BootAll(s.ctx, names...)
	if err != nil {
		return err
	}
	if err := cluster.Start(s.ctx, s.lab.Registry(), flags, machines...); err != nil || len(machines) == 1 {
		return err
	}
	// On a busy host, the first WireGuard handshakes between two nodes can fail. The next attempt
	// comes only after 5 s (REKEY_TIMEOUT), which is longer than a request of a script may take.
	return cluster.Await(s.ctx, "a working overlay", func(ctx context.Context) error {
		_, err := machines[0].Run(ctx, "warrenctl", "network", "check", "--count", "1")
		return err
	})
}

func isFlag(arg string) bool { return strings.HasPrefix(arg, "--") }

func joinCluster(s *story, names []string) error {
	all := s.lab.Machines()
	if len(names) == 0 || len(all) == 0 {
		return errUsage
	}
	machines, err := s.lab.BootAll(s.ctx, names...)
	if err != nil {
		return err
	}
	return cluster.StartAgents(s.ctx, s.lab.Registry(), all[0], machines...)
}

func joinOnBtrfs(s *story, names []string) error {
	all := s.lab.Machines()
	if len(names) != 1 || len(all) == 0 {
		return errUsage
	}
	m, err := s.lab.BootOnBtrfs(s.ctx, names[0])
	if err != nil {
		return err
	}
	return cluster.StartAgents(s.ctx, s.lab.Registry(), all[0], m)
}

func startManagers(s *story, names []string) error {
	all := s.lab.Machines()
	if len(names) == 0 || len(all) == 0 {
		return errUsage
	}
	for _, name := range names {
		m, err := s.machine(name)
		if err != nil {
			return err
		}
		if err := cluster.JoinManager(s.ctx, m, all[0]); err != nil {
			return err
		}
	}
	return nil
}

var (
	leaderLine   = regexp.MustCompile(`(?m)^(\S+) Leader$`)
	followerLine = regexp.MustCompile(`(?m)^(\S+) Reachable$`)
)

func findLeader(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) > 0 {
		ts.Fatalf("%v", errUsage)
	}
	s := storyOf(ts)
	ts.Check(cluster.Await(s.ctx, "a leader", func(ctx context.Context) error {
		var seen []string
		for _, m := range s.lab.Machines() {
			managers, err := m.Run(ctx, "warrenctl", "manager", "ls", "--format", "{{.Hostname}} {{.Status}}")
			leader, follower := leaderLine.FindStringSubmatch(managers), followerLine.FindStringSubmatch(managers)
			if err == nil && leader != nil && follower != nil {
				ts.Setenv("LEADER", leader[1])
				ts.Setenv("FOLLOWER", follower[1])
				return nil
			}
			seen = append(seen, m.Name()+" says: "+managers)
		}
		return errors.New(strings.Join(seen, "\n"))
	}))
}

func startAgent(s *story, args []string) error {
	if len(args) == 0 {
		return errUsage
	}
	m, err := s.machine(args[0])
	if err != nil {
		return err
	}
	return cluster.StartAgent(s.ctx, m, s.lab.Registry(), args[1:]...)
}

// startIngress starts warren-ingress on machines. The one whose node has the lowest id manages the
// certificates.
func startIngress(ts *testscript.TestScript, neg bool, names []string) {
	if neg || len(names) == 0 {
		ts.Fatalf("%v", errUsage)
	}
	s := storyOf(ts)
	group, ctx := errgroup.WithContext(s.ctx)
	for _, name := range names {
		m, err := s.machine(name)
		ts.Check(err)
		group.Go(func() error { return cluster.StartIngress(ctx, m) })
	}
	ts.Check(group.Wait())
	nodes, err := s.lab.Machines()[0].Run(s.ctx, "warrenctl", "node", "ls", "--format", "{{.ID}} {{.Hostname}}")
	ts.Check(err)
	var byID []string
	for _, line := range slices.Sorted(strings.Lines(nodes)) {
		if _, name, _ := strings.Cut(strings.TrimSpace(line), " "); slices.Contains(names, name) {
			byID = append(byID, name)
		}
	}
	if len(byID) != len(names) {
		ts.Fatalf("not all of %q are nodes:\n%s", names, nodes)
	}
	ts.Setenv("MANAGES", byID[0])
	ts.Setenv("OTHER", byID[len(byID)-1])
}

func shareFile(s *story, args []string) error {
	if len(args) != 4 {
		return errUsage
	}
	from, err := s.machine(args[0])
	if err != nil {
		return err
	}
	to, err := s.machine(args[2])
	if err != nil {
		return err
	}
	text, err := from.ReadFile(s.ctx, args[1])
	if err != nil {
		return err
	}
	return to.WriteFile(s.ctx, args[3], text, 0o600)
}

func runOn(ts *testscript.TestScript, neg bool, args []string) {
	status := runCommand(ts, args)
	switch {
	case status != 0 && !neg:
		ts.Fatalf("%s: exit status %d", strings.Join(args, " "), status)
	case status == 0 && neg:
		ts.Fatalf("%s: it succeeded", strings.Join(args, " "))
	}
}

func runIn(ts *testscript.TestScript, neg bool, args []string) {
	runOn(ts, neg, place(slices.Insert(args, 0, "in"))[1:])
}

func runExiting(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) < 2 || neg {
		ts.Fatalf("%v", errUsage)
	}
	wanted, err := strconv.Atoi(args[0])
	ts.Check(err)
	if args = slices.Insert(place(args[1:]), 0, args[0]); args[1] != "on" {
		ts.Fatalf("%v", errUsage)
	}
	if status := runCommand(ts, args[2:]); status != wanted {
		ts.Fatalf("%s: exit status %d, not %d", strings.Join(args[2:], " "), status, wanted)
	}
}

// runCommand runs a script command of the form "M COMMAND...", which runs a command on the machine
// M. It returns the exit status of the command.
func runCommand(ts *testscript.TestScript, args []string) int {
	s := storyOf(ts)
	if len(args) < 2 {
		ts.Fatalf("%v", errUsage)
	}
	m, err := s.machine(args[0])
	ts.Check(err)
	command := m.Command(s.ctx, args[1:]...)
	command.Stdout, command.Stderr = ts.Stdout(), ts.Stderr()
	if err = command.Run(); err == nil {
		return 0
	}
	exit, exited := errors.AsType[*exec.ExitError](err)
	if !exited {
		ts.Fatalf("%v", err)
	}
	return exit.ExitCode()
}

func putFile(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 4 || args[1] != "on" {
		ts.Fatalf("%v", errUsage)
	}
	m, err := storyOf(ts).machine(args[2])
	ts.Check(err)
	ts.Check(m.WriteFile(storyOf(ts).ctx, args[3], []byte(ts.ReadFile(args[0])), 0o600))
}

// pattern is a regular expression, and how often it must match. If times is -1, it must match at
// least once.
type pattern struct {
	*regexp.Regexp
	times int
}

var timesSuffix = regexp.MustCompile(`^(.*)\*(\d+)$`)

func parsePattern(text string) (pattern, error) {
	p := pattern{times: -1}
	if parts := timesSuffix.FindStringSubmatch(text); parts != nil {
		times, err := strconv.Atoi(parts[2])
		if err != nil {
			return p, err
		}
		text, p.times = parts[1], times
	}
	var err error
	p.Regexp, err = regexp.Compile("(?m)" + text)
	return p, err
}

func (p pattern) matches(text string) bool {
	if p.times < 0 {
		return p.MatchString(text)
	}
	return len(p.FindAllStringIndex(text, -1)) == p.times
}

func runUntil(ts *testscript.TestScript, neg bool, args []string) {
	s := storyOf(ts)
	if len(args) < 3 {
		ts.Fatalf("%v", errUsage)
	}
	wanted, err := parsePattern(args[0])
	ts.Check(err)
	wait, source := cluster.Await, args[1:]
	if source[0] == "within" && len(source) > 2 {
		atMost, err := time.ParseDuration(source[1])
		ts.Check(err)
		wait = func(ctx context.Context, what string, ask func(context.Context) error) error {
			return cluster.AwaitWithin(ctx, atMost, what, ask)
		}
		source = source[2:]
	}
	source = place(source)
	look, err := s.observer(source[0], source[1:])
	ts.Check(err)
	var seen string
	ts.Check(wait(s.ctx, args[0], func(ctx context.Context) error {
		var failure error
		seen, failure = look(ctx)
		// A failed command can show that a text is there, as `pgrep -c` does with 0. It cannot show
		// that a text is missing, or that the output is empty.
		conclusive := failure == nil || !neg && !wanted.matches("")
		if conclusive && wanted.matches(seen) != neg {
			return nil
		}
		return errors.Join(fmt.Errorf("the last output was:\n%s", seen), failure)
	}))
	fmt.Fprint(ts.Stdout(), seen)
}

// observer returns a function that returns the current output of a source. The source is either a
// command that runs on a machine again at each call, or a background command that was started
// earlier. If the repeated command fails, the function returns the error beside the output.
func (s *story) observer(source string, args []string) (func(context.Context) (string, error), error) {
	switch {
	case source == "on" && len(args) >= 2:
		m, err := s.machine(args[0])
		return func(ctx context.Context) (string, error) {
			var output bytes.Buffer
			command := m.Command(ctx, args[1:]...)
			command.Stdout, command.Stderr = &output, &output
			err := command.Run()
			return output.String(), err
		}, err
	case source == "of" && len(args) == 1:
		b, err := s.backgroundOf(args)
		return func(context.Context) (string, error) { return b.output.String(), nil }, err
	}
	return nil, errUsage
}

func startInBackground(s *story, args []string) error {
	if len(args) < 4 {
		return errUsage
	}
	name := args[0]
	if args = slices.Insert(place(args[1:]), 0, name); args[1] != "on" {
		return errUsage
	}
	if slices.Contains(s.names(), name) {
		return fmt.Errorf("there is a background command %q", name)
	}
	m, err := s.machine(args[2])
	if err != nil {
		return err
	}
	b, err := s.startBackground(m, args[3:])
	if err != nil {
		return err
	}
	s.background[name] = b
	return nil
}

func (s *story) backgroundOf(args []string) (*background, error) {
	if len(args) != 1 {
		return nil, errUsage
	}
	b := s.background[args[0]]
	if b == nil {
		return nil, fmt.Errorf("there is no background command %q, only %q", args[0], s.names())
	}
	return b, nil
}

func finish(ts *testscript.TestScript, neg bool, args []string) {
	s := storyOf(ts)
	b, err := s.backgroundOf(args)
	ts.Check(err)
	ts.Check(cluster.Await(s.ctx, "the end of "+args[0], func(context.Context) error {
		select {
		case <-b.done:
			return nil
		default:
			return fmt.Errorf("so far it printed:\n%s", b.output)
		}
	}))
	fmt.Fprint(ts.Stdout(), b.output)
	delete(s.background, args[0])
	if (b.err != nil) != neg {
		ts.Fatalf("%s ended with %v", args[0], b.err)
	}
}

func interrupt(s *story, args []string) error {
	b, err := s.backgroundOf(args)
	if err != nil {
		return err
	}
	return machine.Interrupt(b.command)
}

func changeUnit(s *story, args []string) error {
	if len(args) != 3 {
		return errUsage
	}
	m, err := s.machine(args[1])
	if err != nil {
		return err
	}
	switch unit := args[2]; args[0] {
	case "kill":
		return m.KillUnit(s.ctx, unit)
	case "stop":
		return m.StopUnit(s.ctx, unit)
	case "start":
		_, err := m.Run(s.ctx, "systemctl", "start", unit)
		return err
	}
	return errUsage
}

func changeMachine(s *story, args []string) error {
	if len(args) != 2 {
		return errUsage
	}
	m, err := s.machine(args[1])
	if err != nil {
		return err
	}
	switch args[0] {
	case "kill":
		return m.Kill()
	case "boot":
		return m.PowerOn(s.ctx)
	case "shutdown":
		return m.Shutdown(s.ctx)
	case "partition":
		return m.Partition()
	case "heal":
		return m.Heal()
	}
	return errUsage
}

func connectBy(s *story, args []string) error {
	if len(args) != 1 {
		return errUsage
	}
	return s.lab.ConnectBy(machine.Way(args[0]))
}

func awaitClean(s *story, names []string) error {
	now := len(names) > 0 && names[0] == "-now"
	if now {
		names = names[1:]
	}
	machines, err := s.machines(names, 1, len(names))
	if err != nil {
		return err
	}
	if now {
		return checkClean(s.ctx, machines)
	}
	return s.awaitClean(machines)
}

func changeRegistry(s *story, args []string) error {
	if len(args) != 3 || args[0] != "lock" {
		return errUsage
	}
	s.lab.LockRegistry(args[1], args[2])
	return nil
}
