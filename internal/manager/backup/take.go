package backup

import (
	"errors"
	"io"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/version"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// Take writes a backup of a snapshot, together with the key that decrypts the secrets in the
// snapshot. The snapshot is immutable, so writes to the state can continue.
func Take(w io.Writer, s state.Snapshot, key authority.Key, now time.Time) error {
	cluster := s.Cluster()
	if cluster == nil || s.Authority() == nil {
		return errors.New("create a backup: this manager belongs to no cluster")
	}
	return backupfile.Write(w, &statev1.BackupHeader{
		ClusterId: cluster.GetMeta().GetId(), ClusterName: cluster.GetSpec().GetName(),
		Version: version.Version, CreatedAt: timestamppb.New(now), Index: s.Index(), ClusterKey: key.Secret(),
	}, s)
}
