package consensus

import (
	"context"
	"io"
	"log/slog"
	"strings"

	"github.com/hashicorp/go-hclog"
)

// NewRaftLogger returns a logger of the type that raft needs. It writes to the given logger.
func NewRaftLogger(to *slog.Logger) hclog.Logger {
	logger := hclog.NewInterceptLogger(&hclog.LoggerOptions{Output: io.Discard, Level: hclog.Debug})
	logger.RegisterSink(logSink{to})
	return logger
}

type logSink struct{ to *slog.Logger }

// Accept implements hclog.SinkAdapter.
func (s logSink) Accept(_ string, level hclog.Level, message string, args ...any) {
	s.to.Log(context.Background(), severity(level, message), "raft: "+message, args...) //nolint:sloglint // the message is raft's
}

// routineMessages contains the first words of the warnings and errors that raft logs even in normal
// operation. Raft logs them if a member is unreachable, if an election starts, if a member that has
// fallen behind sends a request, or if this node cannot write its log or belongs to no cluster.
var routineMessages = []string{
	"heartbeat timeout reached", "no known peers", "not part of stable configuration", "Election timeout reached",
	"failed to contact", "failed to heartbeat to", "failed to appendEntries to", "failed to pipeline appendEntries",
	"failed to start pipeline replication to", "failed to make requestVote RPC", "failed to get log", "failed to get previous log",
	"failed to decode incoming command", "failed to flush response", "peer has newer term", "previous log term mis-match",
	"appendEntries rejected", "rejecting vote request", "rejecting pre-vote request", "duplicate requestVote", "clearing log suffix",
	"failed to commit logs", "failed to append to logs", "new leader elected", "skipping application of old log",
}

// severity returns the log level for a message of raft. Routine messages get debug level, because
// the manager itself logs what an operator should know.
func severity(level hclog.Level, message string) slog.Level {
	for _, beginning := range routineMessages {
		if strings.HasPrefix(message, beginning) {
			return slog.LevelDebug
		}
	}
	switch level {
	case hclog.Error:
		return slog.LevelError
	case hclog.Warn:
		return slog.LevelWarn
	}
	return slog.LevelDebug
}
