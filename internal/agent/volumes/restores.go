package volumes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/cuemby/warren/internal/agent/volumes/nodefolder"
	"github.com/cuemby/warren/internal/agent/volumes/seed"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StagingDir returns Staging.Dir for a volume or a folder. It depends on a volume's name, because a new
// volume gets another id in each attempt to restore it.
func (s *Store) StagingDir(data *warrenv1.NodeData) string {
	sum := sha256.Sum256([]byte(cmp.Or(data.GetVolume().GetSpec().GetName(), data.GetNodePath())))
	return filepath.Join(s.stagings(), hex.EncodeToString(sum[:8]))
}

func (s *Store) stagings() string {
	return nodefolder.Resolve(filepath.Join(filepath.Dir(s.volumes), "restores"))
}

// ListStagings returns the records of all stagings, except those in mirrored volumes.
func (s *Store) ListStagings() (all []Staging) {
	dir := s.stagings()
	entries, _ := os.ReadDir(dir) // missing before the first restore
	for _, entry := range entries {
		record, _, _ := Staging{Dir: filepath.Join(dir, entry.Name())}.load() // Do reports the error
		all = append(all, record)
	}
	return all
}

// Staging returns the staging of a restore, or an error if the data must not be replaced. It locks and
// changes nothing. The volume need not exist.
func (s *Store) Staging(restore string, data *warrenv1.NodeData) (Staging, error) {
	v := data.GetVolume()
	staging := Staging{Restore: restore, VolumeID: v.GetMeta().GetId(), Dir: s.StagingDir(data)}
	_, stored := s.find(staging.VolumeID)
	path := cmp.Or(cmp.Or(stored, v).GetSpec().GetFolder().GetNodePath(), data.GetNodePath())
	if v != nil && path == "" {
		return staging, nil
	}
	if !filepath.IsAbs(path) {
		return staging, fmt.Errorf("%q is not an absolute path", path)
	}
	staging.Data, staging.AtNodePath, staging.OnlyIfEmpty = nodefolder.Resolve(path), true, v != nil && stored == nil
	for _, other := range s.ListStagings() {
		a, b := staging.Data+"/", other.Data+"/"
		if other.Restore == restore && other.AtNodePath && other.Dir != staging.Dir && (strings.HasPrefix(a, b) || strings.HasPrefix(b, a)) {
			return staging, fmt.Errorf("%s and %s overlap, so a restore cannot replace both: copy the files with restic", path, other.Data)
		}
	}
	return staging, cmp.Or(s.checkPath(path), s.checkPath(staging.Data), s.checkNoInnerVolume(staging.VolumeID, path))
}

// FinishStaging carries out StagingFinish for a pending staging. It creates a volume that the node lacks.
// v is nil for a folder of the node. No container may use the data.
func (s *Store) FinishStaging(ctx context.Context, staging Staging, v *warrenv1.Volume) error {
	if v == nil {
		return staging.Do(ctx, StagingFinish)
	}
	id := staging.VolumeID
	unlock, err := s.lock(id)
	if err != nil {
		return err
	}
	defer unlock()
	defer s.noteWritten(id)
	s.mu.Lock()
	delete(s.deleting, id) // see ReceiveNamed
	delete(s.sizes, id)
	s.named[id].restores++
	s.mu.Unlock()
	record, state, _ := staging.load() // Do reports the error
	if state == staged {
		if err := staging.withNew(staging.check); err != nil {
			return err
		}
	}
	if _, stored := s.find(id); stored == nil || s.Damage(id) != nil {
		if err := s.register(cmp.Or(stored, v)); err != nil {
			return err
		}
	}
	folder, _ := s.find(id)
	if staging.AtNodePath {
		err = recordPlace(folder, staging.Data, "", place{})
	} else {
		staging.Data, err = filepath.Join(folder, dataFolder), seed.Volume(folder).SetWritten()
	}
	if err != nil {
		return err
	}
	if err := staging.Do(ctx, StagingFinish); err != nil || !record.Unwritten || staging.AtNodePath {
		return err
	}
	return seed.Volume(folder).Adopt()
}

// removeStaging deletes what a restore has left of a deleted volume.
func (s *Store) removeStaging(v *warrenv1.Volume) error {
	record, state, err := Staging{Dir: s.StagingDir(&warrenv1.NodeData{Volume: v})}.load()
	if err != nil || record.VolumeID != v.GetMeta().GetId() {
		return err
	}
	return record.remove(state)
}
