package dispatch

import (
	"testing"

	"github.com/cuemby/warren/internal/model/clusterspec"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	interval := clusterspec.Resolve(&warrenv1.ClusterSpec{}).GetHeartbeatInterval().AsDuration()
	manual.Says(t, "failures", "no heartbeat for {}", silenceTimeout(interval))
	manual.Says(t, "failures", "more than {} nodes", fullRateSessions)
	manual.Says(t, "updates", "waits at most {} for a node", withdrawalTimeout)
}
