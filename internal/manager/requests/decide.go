package requests

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/traceparent"
	"github.com/cuemby/warren/internal/trust/caller"
)

// Call says who makes a request, and when.
type Call struct {
	User  string
	Trace string // the traceparent of the request; may be empty
	Now   time.Time
}

// CallOf returns the call to which a context belongs.
func CallOf(ctx context.Context) Call {
	return Call{User: caller.From(ctx).Name, Trace: traceparent.From(ctx), Now: time.Now()}
}

// Decide answers a request. The function `decide` adds the writes of the request to the transaction,
// and returns the answer. It is a pure function of its arguments, because it is called again if
// another write has changed the state meanwhile. Decide then replaces the objects in the answer by the
// stored objects, which have their new versions.
func Decide[Request any, Answer proto.Message](ctx context.Context, w Writer, req Request, decide func(state.Snapshot, *state.Transaction, Call, Request) (Answer, error)) (answer Answer, err error) {
	after, err := w.Do(ctx, func(s state.Snapshot, t *state.Transaction) (err error) {
		answer, err = decide(s, t, CallOf(ctx), req)
		return err
	})
	if err != nil {
		var none Answer
		return none, err
	}
	reread(after, answer.ProtoReflect())
	return answer, nil
}

// reread replaces the objects in an answer by the stored ones. An object that does not exist any more
// stays as it is.
func reread(s state.Snapshot, answer protoreflect.Message) {
	fields := answer.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if f.Kind() != protoreflect.MessageKind || f.IsList() || f.IsMap() || !answer.Has(f) {
			continue
		}
		if o, ok := answer.Get(f).Message().Interface().(state.Object); ok {
			if stored := Stored(s, o); stored != o {
				answer.Set(f, protoreflect.ValueOfMessage(stored.ProtoReflect()))
			}
		}
	}
}

// Stored returns the object as the state has it, or the object itself if the state does not have it.
func Stored[O state.Object](s state.Snapshot, o O) O {
	if stored, ok := s.Lookup(state.KeyOf(o)).(O); ok {
		return stored
	}
	return o
}
