package backupops

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// forCaller returns a message as the caller may see it. Slots, and the repositories that are named after
// them, can contain the name of another stack's service that shares a volume.
func forCaller[M interface {
	proto.Message
	GetParts() []*warrenv1.BackupPart
}](ctx context.Context, m M) M {
	if pki.IsStackUser(caller.From(ctx).Role) {
		m = proto.CloneOf(m)
		for _, part := range m.GetParts() {
			part.Slots, part.Repository = nil, ""
		}
	}
	return m
}
