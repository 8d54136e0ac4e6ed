// Package mirrorwire converts between the protobuf messages about mirrored volumes and the types of
// the protocol. It is a package of its own, so that the mirror daemon does not link protobuf.
package mirrorwire

import (
	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirror/arbiter"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The range of the TCP ports of mirrored volumes. Each volume has one port, on the overlay
// addresses of its nodes. The range lies above the ports that Linux chooses for outgoing
// connections.
const (
	FirstPort = 61000
	LastPort  = 61999
)

// Record returns the record in a message, or zero for nil.
func Record(m *warrenv1.MirrorRecord) mirror.Record {
	return mirror.Record{
		Volume:    m.GetVolumeId(),
		Version:   m.GetVersion(),
		Epoch:     m.GetEpoch(),
		Writer:    mirror.Copy{Node: m.GetWriter().GetNodeId(), ID: m.GetWriter().GetId()},
		Peer:      mirror.Copy{Node: m.GetPeer().GetNodeId(), ID: m.GetPeer().GetId()},
		Stage:     mirror.Stage(max(m.GetStage(), 1) - 1),
		Next:      m.GetNext(),
		Accepted:  m.GetAccepted(),
		Meeting:   m.GetMeeting(),
		Release:   m.GetRelease(),
		Formatted: m.GetFormatted(),
		Import:    m.GetImportHold(),
		Size:      m.GetSizeBytes(),
		Deleted:   m.GetDeleted(),
		Recovery:  m.GetRecovery(),
	}
}

// RecordMessage returns the message for a record, or nil for the zero record.
func RecordMessage(r mirror.Record) *warrenv1.MirrorRecord {
	if r == (mirror.Record{}) {
		return nil
	}
	return &warrenv1.MirrorRecord{
		VolumeId:   r.Volume,
		Version:    r.Version,
		Epoch:      r.Epoch,
		Writer:     copyMessage(r.Writer),
		Peer:       copyMessage(r.Peer),
		Stage:      warrenv1.MirrorStage(r.Stage) + 1,
		Next:       r.Next,
		Accepted:   r.Accepted,
		Meeting:    r.Meeting,
		Release:    r.Release,
		Formatted:  r.Formatted,
		ImportHold: r.Import,
		SizeBytes:  r.Size,
		Deleted:    r.Deleted,
		Recovery:   r.Recovery,
	}
}

func copyMessage(c mirror.Copy) *warrenv1.MirrorCopy {
	if c == (mirror.Copy{}) {
		return nil
	}
	return &warrenv1.MirrorCopy{NodeId: c.Node, Id: c.ID}
}

// Report returns the report in a message. The fields that only the daemon needs are zero.
func Report(m *warrenv1.MirrorReport) mirror.Report {
	return mirror.Report{
		Recovery:       m.GetRecovery(),
		Stored:         Record(m.GetStored()),
		Copy:           m.GetCopyId(),
		Filled:         m.GetFilled(),
		HasFileSystem:  m.GetHasFileSystem(),
		FileSize:       m.GetFileBytes(),
		DeviceSize:     m.GetDeviceBytes(),
		FileSystemSize: m.GetFileSystemBytes(),
		Disk:           mirror.Disk(m.GetDisk()),
		PeerDisk:       mirror.Disk(m.GetPeerDisk()),
		Link:           mirror.Link(max(m.GetLink(), 1) - 1),
		Primary:        m.GetPrimary(),
		Frozen:         m.GetFrozen(),
		Marked:         m.GetMarked(),
		Dialed:         m.GetDialed(),
		Offered:        m.GetOffered(),
		Mounted:        m.GetMounted(),
		Faulty:         m.GetFaulty(),
		Damaged:        m.GetDamaged(),
		NoRoom:         m.GetNoRoom(),
		Leaving:        m.GetLeaving(),
		Refusals:       int(m.GetRefusals()),
	}
}

// ReportMessage returns the message for a report about the volume with the given id. The caller
// adds the name, the port, the error and the progress of a resync.
func ReportMessage(volumeID string, r mirror.Report) *warrenv1.MirrorReport {
	return &warrenv1.MirrorReport{
		VolumeId:        volumeID,
		Recovery:        r.Recovery,
		Stored:          RecordMessage(r.Stored),
		CopyId:          r.Copy,
		Filled:          r.Filled,
		HasFileSystem:   r.HasFileSystem,
		FileBytes:       r.FileSize,
		DeviceBytes:     r.DeviceSize,
		FileSystemBytes: r.FileSystemSize,
		Disk:            warrenv1.MirrorDisk(r.Disk),
		PeerDisk:        warrenv1.MirrorDisk(r.PeerDisk),
		Link:            warrenv1.MirrorLink(r.Link) + 1,
		Primary:         r.Primary,
		Frozen:          r.Frozen,
		Marked:          r.Marked,
		Dialed:          r.Dialed,
		Offered:         r.Offered,
		Mounted:         r.Mounted,
		Faulty:          r.Faulty,
		Damaged:         r.Damaged,
		NoRoom:          r.NoRoom,
		Leaving:         r.Leaving,
		Refusals:        uint32(r.Refusals),
	}
}

// Volume returns the part of a stored mirror about which the arbiter decides. The result shares the
// list of retired nodes with m.
func Volume(m *warrenv1.Mirror) arbiter.Volume {
	return arbiter.Volume{Record: Record(m.GetRecord()), Retired: m.GetRetired()}
}

// SetVolume writes a decision of the arbiter into m.
func SetVolume(m *warrenv1.Mirror, v arbiter.Volume) {
	m.Record, m.Retired = RecordMessage(v.Record), v.Retired
}

var states = map[arbiter.State]warrenv1.MirrorState{
	arbiter.Healthy:    warrenv1.MirrorState_MIRROR_STATE_HEALTHY,
	arbiter.Degraded:   warrenv1.MirrorState_MIRROR_STATE_DEGRADED,
	arbiter.Creating:   warrenv1.MirrorState_MIRROR_STATE_CREATING,
	arbiter.Switching:  warrenv1.MirrorState_MIRROR_STATE_SWITCHING,
	arbiter.Waiting:    warrenv1.MirrorState_MIRROR_STATE_WAITING,
	arbiter.Recovering: warrenv1.MirrorState_MIRROR_STATE_RECOVERING,
	arbiter.Deleting:   warrenv1.MirrorState_MIRROR_STATE_DELETING,
}

// State returns the enum value of a state.
func State(s arbiter.State) warrenv1.MirrorState { return states[s] }
