package history

import (
	"context"
	"errors"
	"maps"
	"sync"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/times"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// StreamHistory implements warrenv1connect.HistoryServiceHandler.
func (h *History) StreamHistory(ctx context.Context, req *warrenv1.StreamHistoryRequest, stream warrenv1connect.HistoryServiceStreamHistoryServerStream) error {
	return unreadable(h.DB.Send(ctx, req, stream.Send))
}

// followManagers copies the records of each other manager until ctx ends.
func (h *History) followManagers(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	following := map[string]context.CancelFunc{} // by address
	for {
		s, feed := h.Store.Watch()
		gone := maps.Clone(following)
		for m := range s.Members() {
			addr := m.GetAddr()
			delete(gone, addr)
			if following[addr] != nil || addr == "" || m.GetMeta().GetId() == h.Self() {
				continue
			}
			member, cancel := context.WithCancel(ctx)
			following[addr] = cancel
			running.Go(func() {
				defer cancel()
				for again := true; again; again = times.Wait(member, retryDelay) {
					_ = h.follow(member, addr) // the manager is down or older, which `manager ls` shows
				}
			})
		}
		for addr, cancel := range gone {
			cancel()
			delete(following, addr)
		}
		if !await(ctx, feed.Ready()) || !times.Wait(ctx, entryDelay) {
			return
		}
	}
}

func (h *History) follow(ctx context.Context, addr string) error {
	receiver, err := h.DB.NewReceiver()
	if err != nil {
		return err
	}
	client, closeClient := h.Connect(addr)
	defer closeClient()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		await(ctx, receiver.Outdated)
		cancel()
	}()
	stream, err := warrenv1connect.NewHistoryServiceClient(client).StreamHistory(ctx, receiver.Request)
	if err != nil {
		return err
	}
	for m, failed := range rpc.Messages(stream) {
		if err = failed; err == nil {
			err = receiver.Receive(m)
		}
		if err != nil {
			break
		}
	}
	cancel() // the stream does not end by itself
	return errors.Join(err, stream.Close())
}

// recordReachable records that the leader has lost a manager, or reaches it again.
func (h *History) recordReachable(before, m *statev1.Member) {
	switch was, is := before.GetUnreachableSince() != nil, m.GetUnreachableSince() != nil; {
	case is && !was:
		h.recordManager(m, m.GetMeta().GetUpdatedAt(), "is unreachable", true)
	case was && !is:
		h.recordManager(m, m.GetMeta().GetUpdatedAt(), "is reachable again", false)
	}
}

// recordStop records the end of this manager. If the quorum ends with it, the state cannot show this.
func (h *History) recordStop() {
	if m := h.Store.Snapshot().Member(h.Self()); m != nil {
		h.recordManager(m, timestamppb.Now(), "was stopped", false)
	}
}

func (h *History) recordManager(m *statev1.Member, at *timestamppb.Timestamp, what string, failure bool) {
	h.add(historydb.Entry{Table: historydb.Events, HistoryEntry: &warrenv1.HistoryEntry{
		Time: at, Kind: warrenv1.HistoryKind_HISTORY_KIND_CONDITION, Node: m.GetHostname(), Failure: failure,
		Text: "manager " + m.GetHostname() + " " + what,
	}}, "manager")
}
