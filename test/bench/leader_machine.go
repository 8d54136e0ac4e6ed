package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/vishvananda/netns"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/machine"
)

const (
	labAddress = "10.77.0.100"
	// loadLeader gives the machine m1 the only task of the service web, and the floating address.
	loadLeader = `warrenctl node update m2 --availability pause; warrenctl node update m3 --availability pause
		warrenctl service create --name web -p 8080:8080 "$1"
		warrenctl node update m2 --availability active; warrenctl node update m3 --availability active
		warrenctl address add "$2"
		until warrenctl address ls --format '{{.Condition}}' | grep -q Working; do sleep 0.1; done
		warrenctl address move "$2" m1`
)

// measureLeaderMachine measures what a client sees when one machine loses its power that is the leader, holds
// the floating address, and runs the only replica of a service. All nodes have the image.
func measureLeaderMachine(ctx context.Context, b *bench) error {
	var elections, pauses, extras []time.Duration
	for range max(5, b.rounds) {
		err := b.withTrio(ctx, func(lab *machine.Lab) error {
			elected, served, err := cutLeader(ctx, lab)
			elections, pauses, extras = append(elections, elected), append(pauses, served), append(extras, served-elected)
			return err
		})
		if err != nil {
			return err
		}
	}
	b.times("leader_machine_election", elections, "from the power cut until there is a new leader")
	b.times("leader_machine", pauses, "from the power cut until the client gets an answer")
	b.times("leader_machine_extra", extras, "from the election until this answer")
	return nil
}

// cutLeader returns the times from the power cut until the election, and until the first answer.
func cutLeader(ctx context.Context, lab *machine.Lab) (elected, served time.Duration, err error) {
	victim, hello, url := lab.Machine("m1"), lab.Registry()+"/hello:1", "http://"+labAddress+":8080/quiet"
	images, err := image.Build(ctx, "1")
	if err != nil {
		return 0, 0, err
	}
	err = image.Push(ctx, images["1"], hello, lab.RegistryTransport())
	for _, m := range lab.Machines() {
		err = errors.Join(err, m.Pull(ctx, hello))
	}
	for _, m := range lab.Machines()[1:] { // a restarted agent chooses any manager, which forwards its session
		_, errRestart := m.Run(ctx, "systemctl", "restart", "warren-agent")
		err = errors.Join(err, errRestart)
	}
	_, errLoad := victim.Run(ctx, "timeout", "60", "sh", "-ec", loadLeader, "sh", hello, labAddress)
	if err := errors.Join(err, errLoad); err != nil {
		return 0, 0, err
	}
	client, err := netns.GetFromPath(lab.Network())
	if err != nil {
		return 0, 0, err
	}
	defer client.Close()
	leads := func(m *machine.Machine) bool {
		now, _ := localManager(m).GetManager(ctx, &warrenv1.GetManagerRequest{}) // a manager that fails does not lead
		return now.GetState() == warrenv1.ManagerState_MANAGER_STATE_LEADING
	}
	if err := errors.Join(askUntilAnswer(ctx, client, url), awaitIdle(ctx)); err != nil || !leads(victim) {
		return 0, 0, errors.Join(err, errors.New("m1 must lead, and its task must answer"))
	}
	time.Sleep(time.Second + rand.N(time.Second)) // any moment between two heartbeats
	if err := victim.Partition(); err != nil {
		return 0, 0, err
	}
	cut, election := time.Now(), make(chan error, 1)
	go func() {
		err := errors.Join(victim.Kill(), until(ctx, "another manager leads", func() (bool, error) {
			time.Sleep(10 * time.Millisecond) // asking more often would slow the managers down
			return slices.ContainsFunc(lab.Machines()[1:], leads), nil
		}))
		elected = time.Since(cut)
		election <- err
	}()
	errAsk := askUntilAnswer(ctx, client, url)
	served = time.Since(cut)
	err = errors.Join(errAsk, <-election)
	return elected, served, err
}
