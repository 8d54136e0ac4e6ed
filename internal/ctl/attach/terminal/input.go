package terminal

import (
	"errors"
	"io"
	"os"
	"runtime/debug"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/rpc/flowcontrol"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// readBytes is the size of the largest message with input.
const readBytes = 32 << 10

// A program can ignore the signals that ask it to end. After the user has sent this number of such
// signals, the connection ends, even if the program continues. `docker run` has the same number.
const patience = 3

// signalTime limits how long a signal that asks the program to end may take to be sent. After this
// time the connection ends, because the way to the program is blocked.
const signalTime = time.Second

// input sends the user's input to the program. Three goroutines share this work, and only one of
// them sends messages. If the program does not read its input, the sending goroutine waits, but
// another goroutine still counts the user's signals.
type input struct {
	*connection
	allowed flowcontrol.Sender // keeps the way to the program free for signals
	data    chan *warrenv1.ProgramInput
	control chan control
	resized chan struct{}
}

// control is a signal for the program. The channel `sent` is closed when the signal was sent.
type control struct {
	signal string
	sent   chan struct{}
}

func newInput(c *connection) *input {
	return &input{
		connection: c, data: make(chan *warrenv1.ProgramInput),
		control: make(chan control, 8), resized: make(chan struct{}, 1),
	}
}

// start sends the user's input until the connection ends. The goroutine that reads standard input
// may continue to wait, because nothing can interrupt its read. This does no harm, because the
// process ends soon.
func (i *input) start(signals notifier) {
	if i.Terminal {
		i.resized <- struct{}{} // the size may have changed while the program was started
	}
	i.guard(i.send)
	i.guard(func() { i.forward(signals) })
	if i.Stdin {
		i.guard(i.read)
	}
}

// guard starts a goroutine. If the goroutine panics, the connection ends first, so that the terminal
// is restored.
func (i *input) guard(work func()) {
	go func() {
		defer func() {
			if panicked := recover(); panicked != nil {
				i.cancel(&panicError{panicked, debug.Stack()})
			}
		}()
		work()
	}()
}

func (i *input) send() {
	for {
		var m *warrenv1.ProgramInput
		sent := func() {}
		select {
		case c := <-i.control:
			m, sent = &warrenv1.ProgramInput{Signal: c.signal}, func() { close(c.sent) }
		case <-i.resized:
		case m = <-i.data:
		case <-i.ctx.Done():
			return
		}
		// Consoles of Windows do not report a new size, so look with each input.
		if i.Terminal {
			if now := i.size(); !proto.Equal(now, i.last) {
				i.last = now
				if i.program.send(&warrenv1.ProgramInput{Terminal: now}) != nil {
					return // receive returns the reason
				}
			}
		}
		if m != nil && i.program.send(m) != nil {
			return
		}
		sent()
	}
}

// forward sends signals to the program. If warrenctl itself controls a terminal, signals do not come
// from the keyboard: they mean that warrenctl should end.
func (i *input) forward(signals notifier) {
	for ending := 0; ; {
		select {
		case sig := <-signals.received:
			if isResize(sig) {
				select {
				case i.resized <- struct{}{}:
				default: // the sender will read the new size
				}
				continue
			}
			name, ends := nameOf(sig)
			if ends {
				ending++
			}
			if ends && (i.KeepSignals || i.Terminal && i.Stdin || ending == patience) {
				i.cancel(failure.ErrInterrupted)
				return
			}
			if i.KeepSignals {
				continue
			}
			c := control{name, make(chan struct{})}
			select {
			case i.control <- c:
			default: // the way to the program is blocked
			}
			if ends {
				time.AfterFunc(signalTime, func() {
					select {
					case <-c.sent:
					default:
						i.cancel(failure.ErrInterrupted)
					}
				})
			}
		case <-i.ctx.Done():
			return
		}
	}
}

func (i *input) read() {
	keys := detacher{keys: i.DetachKeys}
	if !i.Terminal {
		keys.keys = nil
	}
	for {
		buffer := make([]byte, readBytes)
		n, err := i.streams.In.Read(buffer)
		data, detached := keys.filter(buffer[:n])
		if len(data) > 0 && !i.offer(&warrenv1.ProgramInput{Data: data}) {
			return
		}
		switch {
		case detached:
			i.cancel(ErrDetached)
			return
		case errors.Is(err, io.EOF), errors.Is(err, os.ErrClosed):
			i.offer(&warrenv1.ProgramInput{End: true})
			return
		case err != nil:
			i.cancel(&readError{err})
			return
		}
	}
}

// offer passes a message to the sender, when the program's node accepts more data. It returns false
// if the connection has ended.
func (i *input) offer(m *warrenv1.ProgramInput) bool {
	for {
		wait := i.allowed.Take(len(m.GetData()))
		if wait == nil {
			break
		}
		select {
		case <-wait:
		case <-i.ctx.Done():
			return false
		}
	}
	select {
	case i.data <- m:
		return true
	case <-i.ctx.Done():
		return false
	}
}
