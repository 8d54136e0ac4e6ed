package supervisor

import (
	"os"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/agent/tasks/secrets"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestSignalForSecretThatChangesDuringStart(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it changes the owner of a secret")
	}
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.stop()
		values := secrets.New(secrets.Options{Dir: t.TempDir(), OnDisk: true, NodeID: func() string { return "node" }})
		n.secrets = values
		n.runtime.stepTime, n.runtime.stubborn = time.Second, true
		n.start()
		version := func(number uint64) *warrenv1.Assignment {
			values.Receive(&warrenv1.SecretValues{Values: []*warrenv1.SecretValue{{Id: "secret/cert", Version: number, Value: []byte{'0' + byte(number)}}}})
			return assignment("a", func(a *warrenv1.Assignment) {
				a.Spec.Container.Secrets = []*warrenv1.SecretUse{{Name: "cert", OnChange: warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_SIGNAL, Signal: "HUP"}}
				a.SecretVersions = map[string]uint64{"secret/cert": number}
			})
		}
		expect := func(when string, count int) {
			t.Helper()
			if got := n.runtime.signalled(); !slices.Equal(got, slices.Repeat([]syscall.Signal{syscall.SIGHUP}, count)) {
				t.Errorf("%s: got the signals %v, want %d times SIGHUP", when, got, count)
			}
		}
		n.assign(version(1))
		n.pass(500 * time.Millisecond)
		n.assign(version(2)) // while the container is created: the program will read this value
		n.pass(time.Second)
		n.assign(version(3)) // while the program starts: it may have read the value before
		expect("during the start", 0)
		n.pass(time.Second)
		n.expect("a", 1, running)
		expect("after the start", 1)
		n.assign(version(4))
		expect("after a change", 2)

		n.kill()
		if err := values.Rewrite(version(5)); err != nil { // the agent was killed before it sent the signal
			t.Fatal(err)
		}
		n.start()
		expect("after a restart of the agent", 3)
	})
}
