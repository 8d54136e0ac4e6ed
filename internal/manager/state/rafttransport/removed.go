package rafttransport

import (
	"crypto/tls"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

// removedError means that a manager was removed from the cluster. A removed manager that was away does not
// know this. Together with others it could elect a leader, and the cluster would have two. So a manager
// that refuses a removed one also answers that it was removed, and when.
type removedError struct {
	id string
	at time.Time
}

// Error implements error.
func (e *removedError) Error() string {
	return "the manager is no longer a member of the cluster: " + e.id
}

// removedPrefix begins the answer to a removed manager. The time follows, in seconds since 1970.
const removedPrefix = "member removed at "

// tell answers the first message on a connection of a removed manager. It uses the format of
// raft.NetworkTransport, which reads an error and then a result (decodeResponse in its net_transport.go).
// In MessagePack, these are a string of up to 31 bytes and an empty map.
func (e *removedError) tell(conn *tls.Conn, timeout time.Duration) {
	if conn.SetDeadline(time.Now().Add(timeout)) != nil {
		return
	}
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		return
	}
	text := removedPrefix + strconv.FormatInt(e.at.Unix(), 10)
	answer := append([]byte{0xa0 | byte(len(text))}, text...)
	if _, err := conn.Write(append(answer, 0x80)); err != nil || conn.CloseWrite() != nil {
		return
	}
	// If unread data were left when the connection is closed, the kernel could discard the answer.
	_, _ = io.Copy(io.Discard, conn)
}

// Removed reports whether another manager has answered that this one was removed from the cluster.
func (t *Transport) Removed() bool {
	t.connections.mu.Lock()
	defer t.connections.mu.Unlock()
	return t.connections.excluded
}

// heed ends the part that this manager takes in the cluster if the manager `by` has answered that it was
// removed: all connections end, and new ones are refused.
//
// It takes part nevertheless if it has had a leader since before the removal. The other manager was then
// only cut off, and `cluster recover` has made a second cluster of it. This cluster may contain newer
// changes. So the other manager must leave it, before one of these managers restarts and believes it.
func (t *Transport) heed(by raft.ServerID, err error) error {
	if err == nil {
		return nil
	}
	_, text, told := strings.Cut(err.Error(), removedPrefix)
	seconds, invalid := strconv.ParseInt(text, 10, 64)
	if !told || invalid != nil {
		return err
	}
	s, at := t.connections, time.Unix(seconds, 0)
	if s.options.LedSince != nil {
		if led := s.options.LedSince(); !led.IsZero() && led.Before(at) {
			if s.options.Separated != nil {
				s.options.Separated(string(by))
			}
			return fmt.Errorf("manager %s was recovered as a cluster of its own while this cluster worked: run `warrenctl cluster leave --manager --force` on its machine, then it can join again", by)
		}
	}
	s.mu.Lock()
	already := s.excluded
	s.excluded = true
	s.mu.Unlock()
	if already {
		return err
	}
	if s.options.Exclude != nil {
		s.options.Exclude()
	}
	s.options.Logger.Error("this manager was removed from the cluster and takes no part in it: run `warrenctl cluster leave --manager --force` on this machine, then it can join again", "reported_by", string(by))
	for _, c := range s.all() {
		c.Close()
	}
	return err
}
