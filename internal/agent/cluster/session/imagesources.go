package session

import (
	"context"
	"errors"
	"sync"

	"github.com/cuemby/warren/internal/agent/images/imageshare"
)

// ImageSources asks the manager of the current session from where the node gets images.
type ImageSources struct {
	mu   sync.Mutex
	conn *connection // of the current session; nil if there is none, or if the manager is too old
}

// errNoSources is returned by LocateImage if no manager can answer.
var errNoSources = errors.New("no manager knows which nodes have images")

// LocateImage implements imageshare.Managers.
func (i *ImageSources) LocateImage(ctx context.Context) (imageshare.Call, error) {
	i.mu.Lock()
	conn := i.conn
	i.mu.Unlock()
	if conn == nil {
		return nil, errNoSources
	}
	return conn.client.LocateImage(ctx)
}

// use sets the current session, or nil.
func (i *ImageSources) use(s *session) {
	if i == nil {
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.conn = nil
	if s != nil && s.locates {
		i.conn = s.conn
	}
}
