//go:build linux

package holder

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/test/machine"
)

// serve answers the requests of lab.sh and of the scripts in test/lab/commands, until ctx ends or a
// client asks for the removal of the lab. In both cases, it calls `remove` once.
func serve(ctx context.Context, listener net.Listener, lab *machine.Lab, remove func() error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var busy sync.RWMutex // a machine must not boot while the lab is removed
	removeOnce := sync.OnceValue(func() error {
		stop()
		busy.Lock()
		defer busy.Unlock()
		return remove()
	})
	mux := http.NewServeMux()
	mux.HandleFunc("/up", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/remove", func(w http.ResponseWriter, _ *http.Request) {
		if err := removeOnce(); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	mux.HandleFunc("/machine", func(w http.ResponseWriter, r *http.Request) {
		busy.RLock()
		defer busy.RUnlock()
		if m, err := change(ctx, lab, r.FormValue("action"), r.FormValue("name")); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if m.IsVM() { // "on" appends its command to these words
			fmt.Fprintln(w, strings.Join(m.Command(ctx).Args, " "))
		} else {
			fmt.Fprintln(w, m.Leader())
		}
	})
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	go func() {
		_ = server.Serve(listener) // whatever the error is, nobody can use the lab any more
		stop()
	}()
	<-ctx.Done()
	return errors.Join(removeOnce(), server.Shutdown(context.WithoutCancel(ctx)))
}

// change applies an action of the command `machine`. The action "enter", for the command `on`, only
// checks that the machine is on.
func change(ctx context.Context, lab *machine.Lab, action, name string) (*machine.Machine, error) {
	m := lab.Machine(name)
	switch {
	case ctx.Err() != nil:
		return nil, errors.New("the lab is being removed")
	case m == nil:
		return nil, fmt.Errorf("the lab has no machine %q: use m1, m2 or m3", name)
	case action == "kill":
		return m, m.Kill()
	case action == "boot":
		return m, m.PowerOn(ctx)
	case m.Leader() == 0:
		return nil, fmt.Errorf("%s is off: power it on with \"machine boot %[1]s\"", name)
	case action == "shutdown":
		return m, m.Shutdown(ctx)
	case action == "partition":
		return m, m.Partition()
	case action == "heal":
		return m, m.Heal()
	case action == "enter":
		return m, nil
	}
	return nil, fmt.Errorf("unknown action %q: use kill, boot, shutdown, partition or heal", action)
}
