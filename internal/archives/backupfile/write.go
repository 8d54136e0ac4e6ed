package backupfile

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"

	"google.golang.org/protobuf/encoding/protodelim"

	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// Format is the format of the backups that Write writes, and the newest format that Check supports.
const Format = 1

const (
	magic       = "WRNBKUP\n"
	endMagic    = "WRNBKEND"
	leadBytes   = len(magic) + 4
	footerBytes = len(endMagic) + sha256.Size
)

// State is the cluster's state that Write stores in a backup. It must be a snapshot, so that it
// does not change while Write reads it.
type State interface {
	// Save writes a SnapshotHeader and then all objects. The header contains the number of the
	// objects.
	Save(w io.Writer) error
}

// Write writes a backup with this header and this state to w.
func Write(w io.Writer, header *statev1.BackupHeader, s State) error {
	sum := sha256.New()
	both := io.MultiWriter(sum, w)
	if _, err := both.Write(binary.BigEndian.AppendUint32([]byte(magic), Format)); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	if _, err := protodelim.MarshalTo(both, header); err != nil {
		return fmt.Errorf("write the header of the backup: %w", err)
	}
	if err := s.Save(both); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	_, err := io.WriteString(both, endMagic)
	if err == nil {
		_, err = w.Write(sum.Sum(nil))
	}
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return nil
}
