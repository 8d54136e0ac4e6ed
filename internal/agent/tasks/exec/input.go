package exec

import (
	"context"
	"sync"

	"github.com/cuemby/warren/internal/rpc/flowcontrol"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// inputWindow is how much of the user's input, in bytes, can wait while the program does not read
// it.
const inputWindow = 1 << 20

// input contains the user's input until the program reads it. Users who respect the allowance never
// have to wait in `add`. So their signals reach the program even if it does not read its input.
type input struct {
	allowed *flowcontrol.Receiver // only the reader of the input uses it

	changed sync.Cond
	parts   [][]byte
	size    int
	ended   bool // no more data follows
	stopped bool // the context has ended
}

// newInput returns an input that is abandoned when ctx ends.
func newInput(ctx context.Context) *input {
	i := &input{allowed: flowcontrol.NewReceiver(inputWindow), changed: sync.Cond{L: new(sync.Mutex)}}
	context.AfterFunc(ctx, func() {
		i.changed.L.Lock()
		defer i.changed.L.Unlock()
		i.stopped = true
		i.changed.Broadcast()
	})
	return i
}

// add adds the data of a message. If the user has sent far more than the allowance, it waits until
// the program has read some of it.
func (i *input) add(m *warrenv1.ProgramInput) {
	i.changed.L.Lock()
	defer i.changed.L.Unlock()
	for i.size >= 2*inputWindow && !i.stopped {
		i.changed.Wait()
	}
	if data := m.GetData(); len(data) > 0 && !i.ended {
		i.parts = append(i.parts, data)
		i.size += len(data)
	}
	i.ended = i.ended || m.GetEnd()
	i.changed.Broadcast()
}

// all calls `yield` with each part of the input. It returns when the input or the context has
// ended.
func (i *input) all(yield func([]byte) bool) {
	for {
		data := i.next()
		if data == nil || !yield(data) {
			return
		}
	}
}

func (i *input) next() []byte {
	i.changed.L.Lock()
	defer i.changed.L.Unlock()
	for len(i.parts) == 0 && !i.ended && !i.stopped {
		i.changed.Wait()
	}
	if len(i.parts) == 0 || i.stopped {
		return nil
	}
	data := i.parts[0]
	i.parts = i.parts[1:]
	i.size -= len(data)
	i.changed.Broadcast()
	return data
}
