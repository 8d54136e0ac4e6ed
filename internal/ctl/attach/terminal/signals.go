package terminal

import (
	"os"
	"os/signal"
)

// notifier receives the signals for the program.
type notifier struct{ received chan os.Signal }

func notify() notifier {
	n := notifier{make(chan os.Signal, 8)}
	signal.Notify(n.received, forwarded...)
	return n
}

func (n notifier) stop() { signal.Stop(n.received) }
