package restoreops

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stackcopy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// copying is the part of a restore that creates or renews the copy of another stack.
type copying struct {
	*stackcopy.Copy
	req *warrenv1.CopyStackRequest
	// original describes the backup before its translation.
	original *warrenv1.StackBackup
}

// Copy restores a backup as a copy with the given settings. It changes none of its arguments.
func (h *Handler) Copy(
	ctx context.Context, req *warrenv1.CopyStackRequest, settings *warrenv1.StackCopy, b *Backup, send func(*warrenv1.RestoreStackResponse) error,
) error {
	c := &copying{stackcopy.New(h.Write.Store.Snapshot(), req.GetCopy(), proto.CloneOf(settings)), req, b.Record}
	translated := *b
	translated.Record, c.DataAt = proto.CloneOf(b.Record), b.Record.GetAt()
	if req.GetNoData() {
		translated.Record.Parts, c.DataAt = nil, nil
	}
	r := h.newRestore(&warrenv1.RestoreStackRequest{Stack: c.Name, DryRun: req.GetDryRun(), Node: req.GetNode(), NoBackup: true}, &translated, send)
	r.copy = c
	return r.all(ctx)
}

// translate rewrites the backup for the copy.
func (r *restore) translate(ctx context.Context, s state.Snapshot, c *statev1.StackContent) error {
	for _, part := range r.backup.Record.GetParts() {
		for _, v := range part.GetVolumes() {
			if pki.IsStackUser(caller.From(ctx).Role) && !requests.InStack(v, r.copy.GetOriginal()) {
				return refusal.Errorf(refusal.Forbidden, "volume %s is external, and a copy would have its data: "+
					"add --no-data, or ask an operator of the whole cluster", v.GetName())
			}
		}
	}
	if err := r.copy.Translate(c, r.backup.Record); err != nil {
		return err
	}
	if name := r.copy.GetHostAccessOf(); name != "" && !requests.MayGiveHostAccess(ctx, s) {
		return refusal.Errorf(refusal.Forbidden, "%s has access to its nodes, and a copy would have its data and secrets: "+
			"ask someone who may deploy it", name)
	}
	return nil
}

// settings returns the value of Stack.copy. c may be nil.
func (c *copying) settings(now time.Time) *warrenv1.StackCopy {
	if c == nil {
		return nil
	}
	settings := proto.CloneOf(c.StackCopy)
	if life := c.req.GetExpires(); life.AsDuration() > 0 {
		settings.ExpiresAt = timestamppb.New(now.Add(life.AsDuration()))
	} else if life != nil {
		settings.ExpiresAt = nil
	}
	return settings
}

// keptFree returns the room that a copy leaves on each disk. It is enough to restore the original there, or
// to make the local copy for its backup. c may be nil.
func (c *copying) keptFree() (bytes int64) {
	if c != nil {
		for _, part := range c.original.GetParts() {
			bytes += part.GetSizeBytes()
		}
	}
	return bytes
}

// rank orders the nodes for the data of a copy, the best first: those with room, and among them those
// without data of the original.
func (c *copying) rank(n *warrenv1.Node) (rank int) {
	if int64(n.GetFacts().GetDiskFreeBytes()) < 2*c.keptFree() {
		rank += 2
	}
	if slices.ContainsFunc(c.original.GetParts(), func(p *warrenv1.BackupPart) bool { return p.GetNode() == n.GetFacts().GetHostname() }) {
		rank++
	}
	return rank
}
