package session

import (
	"context"
	"errors"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// putTimeout limits how long a manager may take to store a shared file. During an election, a
// manager needs up to 3 s to answer.
const putTimeout = 10 * time.Second

// errNoSession is returned by SharedFiles.Put without a session.
var errNoSession = errors.New("this node has no connection to a manager, so the file cannot be stored: see the log of warren-agent")

// SharedFiles stores files for the nodes with warren-ingress through the manager of the current
// session.
type SharedFiles struct {
	mu   sync.Mutex
	conn *connection // of the current session; nil if there is none
}

// Put stores or deletes a file. It returns when the managers have done so. The error is a
// *connect.Error: failed_precondition if another node manages the certificates, and unavailable if
// there is no session.
func (f *SharedFiles) Put(ctx context.Context, file *warrenv1.PutSharedFileRequest) error {
	f.mu.Lock()
	conn := f.conn
	f.mu.Unlock()
	if conn == nil {
		return rpc.NewError(connect.CodeUnavailable, errNoSession)
	}
	ctx, cancel := context.WithTimeout(ctx, putTimeout)
	defer cancel()
	_, err := conn.client.PutSharedFile(ctx, file)
	return err
}

// use sets the connection of the current session, or nil.
func (f *SharedFiles) use(conn *connection) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.conn = conn
}
