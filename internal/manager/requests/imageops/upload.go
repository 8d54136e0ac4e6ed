package imageops

import (
	"context"
	"math"
	"sync/atomic"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// upload is one call of UploadBlob.
type upload struct {
	*Handler
	snapshot state.Snapshot
	stack    string // empty for users of the whole cluster
	node     *warrenv1.Node
	purpose  *warrenv1.WriteBlobPurpose
	// exceeded is set if the data was refused because of a limit of the image space.
	exceeded atomic.Bool
}

// userStream is the user's side of an upload.
type userStream interface {
	Receive() (*warrenv1.UploadBlobRequest, error)
}

// write passes the user's data to the node, and returns the node's last answer.
func (u *upload) write(ctx context.Context, first *warrenv1.UploadBlobRequest, user userStream) (*warrenv1.BlobData, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	to, err := u.open(ctx, u.node, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_WriteBlob{WriteBlob: u.purpose}})
	if err != nil {
		return nil, err
	}
	defer to.Close()
	answer, err := to.Receive(ctx)
	begin := answer.GetBlob()
	switch {
	case err != nil:
		return nil, u.streamError(ctx, u.node, err)
	case begin.GetBusy():
		return nil, errBusy
	case begin.GetFull() != "":
		return nil, nodeFull(u.node, begin)
	case u.purpose.GetCancel():
		return &warrenv1.BlobData{}, nil
	case begin.GetDone():
		return nil, refusal.Errorf(refusal.Changed, "the upload has %d bytes, and the data begins at %d: continue where the upload ends",
			begin.GetOffset(), u.purpose.GetOffset())
	}
	room, size := roomFor(u.snapshot, u.stack, begin), begin.GetOffset()
	if err := room.check(size + min(u.purpose.GetSizeBytes(), math.MaxInt64)); err != nil {
		u.exceeded.Store(true)
		return nil, err
	}
	count := func(data []byte) error {
		size += uint64(len(data))
		err := room.check(size)
		if err == nil {
			err = u.unfinished.set(u.snapshot, u.stack, u.purpose.GetUpload(), size)
		}
		u.exceeded.Store(err != nil)
		return err
	}
	// This goroutine ends at the latest when the handler has returned, because the server then closes
	// the request's body.
	go func() {
		if err := sendBlob(ctx, to, first, user, count); err != nil {
			cancel(err)
		}
	}()
	if answer, err = to.Receive(ctx); err != nil {
		return nil, u.streamError(ctx, u.node, err)
	}
	if answer.GetBlob().GetFull() != "" {
		return nil, nodeFull(u.node, answer.GetBlob())
	}
	return answer.GetBlob(), nil
}

// finish records the result of an upload. `end` is the node's last answer.
func (u *upload) finish(ctx context.Context, end *warrenv1.BlobData) error {
	id, digest := u.purpose.GetUpload(), u.purpose.GetDigest()
	switch {
	case u.purpose.GetCancel():
		u.unfinished.remove(u.stack, id)
	case end.GetWrongDigest() != "": // the node has deleted the upload
		u.unfinished.remove(u.stack, id)
		if u.readable(ctx, u.Store.Snapshot())(digest) { // another client may have completed the same upload
			if found, err := u.checkNode(ctx, u.node, u.purpose.GetRepository(), digest); err != nil || len(found) > 0 {
				return err
			}
		}
		return refusal.Errorf(refusal.Mistake, "the data has the digest %s, and not %s: push again", end.GetWrongDigest(), digest)
	case digest != "":
		u.unfinished.complete(u.stack, id, digest, end.GetOffset())
	}
	return nil
}

// discard deletes the data of a stack's upload that is too large, so that smaller images can follow. If
// this fails, the data continues to count until it expires.
func (u *upload) discard(ctx context.Context) {
	cancel := &warrenv1.WriteBlobPurpose{Repository: u.purpose.GetRepository(), Upload: u.purpose.GetUpload(), Cancel: true}
	if _, err := u.ask(ctx, u.node, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_WriteBlob{WriteBlob: cancel}}); err == nil {
		u.unfinished.remove(u.stack, u.purpose.GetUpload())
	}
}

// sendBlob passes the user's data to the agent. It returns an error only if the user's side has failed, or
// if `count` refuses a part of the data.
func sendBlob(ctx context.Context, agent *relay.Stream, first *warrenv1.UploadBlobRequest, user userStream, count func([]byte) error) error {
	pass := func(m *warrenv1.UploadBlobRequest) (ended bool, err error) {
		if err := count(m.GetData()); err != nil {
			return true, err
		}
		sent := agent.Send(ctx, &warrenv1.RelayResponse{Data: m.GetData(), Done: m.GetDone()}) == nil
		return !sent || m.GetDone(), nil // agent.Receive returns why Send has failed
	}
	if len(first.GetData()) > 0 || first.GetDone() {
		if ended, err := pass(first); ended {
			return err
		}
	}
	for m, err := range rpc.Messages(user) {
		if err != nil {
			return err
		}
		if m.GetStart() != nil {
			return refusal.Errorf(refusal.Mistake, "only the first message may contain the field start")
		}
		if ended, err := pass(m); ended {
			return err
		}
	}
	return refusal.Errorf(refusal.Mistake, "the data is incomplete: the last message must contain the field done")
}
