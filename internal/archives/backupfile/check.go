package backupfile

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"strings"

	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

var (
	// ErrNotBackup means that a file is not a backup.
	ErrNotBackup = errors.New("the file is not a backup of a cluster")
	// ErrTruncated means that the end of a backup is missing.
	ErrTruncated = errors.New("the backup is cut short: its end is missing")
	// ErrAltered means that a backup has changed since it was written.
	ErrAltered = errors.New("the backup is damaged or was altered: its checksum is wrong")
	// ErrNewer means that this program does not support the format of a backup yet.
	ErrNewer = errors.New("the backup was made by a newer Warren")
)

const (
	// maxHeaderBytes and maxObjectBytes limit the size of one message. Without these limits, a
	// damaged length field could make the program use all memory.
	maxHeaderBytes = 64 << 10
	maxObjectBytes = 16 << 20

	bufferBytes = 64 << 10
)

// Contents describes the contents of a backup.
type Contents struct {
	Header *statev1.BackupHeader
	// Objects is the number of all objects in the state. Nodes, Services, Tasks and Users count the
	// objects of one kind. Managers contains the ids of the cluster's managers.
	Objects, Nodes, Services, Tasks, Users int
	Managers                               []string
	// Size is the size of the whole backup in bytes.
	Size int64

	from, to int64 // the range of the state in the file
}

// State returns the state of a checked backup, in the format of a raft snapshot.
func (c *Contents) State(file io.ReaderAt) io.Reader {
	return io.NewSectionReader(file, c.from, c.to-c.from)
}

// Check reads a whole backup and returns a description of its contents. It fails with ErrNotBackup,
// ErrTruncated, ErrAltered, ErrNewer, or the error of the reader. Its memory use does not depend on
// the size of the backup.
func Check(r io.Reader) (*Contents, error) {
	sum := sha256.New()
	if err := checkLead(io.TeeReader(r, sum)); err != nil {
		return nil, err
	}
	b := &body{from: r, sum: sum, size: int64(leadBytes)}
	c, broken := count(b)
	// Read to the end even if the contents are invalid, to compare the checksum. If the checksum is
	// wrong too, ErrAltered explains the problem better.
	if _, err := io.Copy(io.Discard, b); err != nil {
		return nil, err
	}
	if err := b.checkFooter(); err != nil {
		return nil, err
	}
	if broken != nil {
		return nil, broken
	}
	c.Size = b.size + int64(footerBytes)
	return c, nil
}

// checkLead reads and checks the first bytes of a backup, before its header: the magic bytes and
// the number of the format.
func checkLead(r io.Reader) error {
	lead := make([]byte, leadBytes)
	n, err := io.ReadFull(r, lead)
	switch ended := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF); {
	case ended && (strings.HasPrefix(magic, string(lead[:n])) || bytes.HasPrefix(lead, []byte(magic))):
		return ErrTruncated
	case ended:
		return ErrNotBackup
	case err != nil:
		return err
	case !bytes.HasPrefix(lead, []byte(magic)):
		return ErrNotBackup
	}
	if format := binary.BigEndian.Uint32(lead[len(magic):]); format > Format {
		return fmt.Errorf("%w: the backup has format %d, and this program knows formats up to %d: upgrade Warren first", ErrNewer, format, Format)
	}
	return nil
}

// body is a reader that returns a backup without its footer. It adds all bytes that it returns to
// the checksum.
type body struct {
	from io.Reader
	sum  hash.Hash
	size int64
	held []byte // read, but not returned yet
	err  error  // the error that ended reading
}

// Read implements io.Reader.
func (b *body) Read(p []byte) (int, error) {
	if b.held == nil {
		b.held = make([]byte, 0, bufferBytes+footerBytes)
	}
	for b.err == nil && len(b.held) <= footerBytes {
		n, err := b.from.Read(b.held[len(b.held):cap(b.held)])
		b.held, b.err = b.held[:len(b.held)+n], err
	}
	ready := len(b.held) - footerBytes
	if ready <= 0 {
		return 0, b.err
	}
	n := copy(p, b.held[:ready])
	b.sum.Write(p[:n])
	b.size += int64(n)
	b.held = b.held[:copy(b.held, b.held[n:])]
	return n, nil
}

// checkFooter compares the footer with the expected end mark and the computed checksum. It must be
// called at the end of the file: then the buffer `held` contains only the footer.
func (b *body) checkFooter() error {
	if !bytes.HasPrefix(b.held, []byte(endMagic)) || len(b.held) != footerBytes {
		return ErrTruncated
	}
	b.sum.Write([]byte(endMagic))
	if subtle.ConstantTimeCompare(b.sum.Sum(nil), b.held[len(endMagic):]) != 1 {
		return ErrAltered
	}
	return nil
}

// place is a reader that counts how many bytes were read from it. The count shows at which byte of
// the file the state starts.
type place struct {
	*bufio.Reader
	at int64
}

// Read implements io.Reader.
func (p *place) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b)
	p.at += int64(n)
	return n, err
}

// ReadByte implements io.ByteReader.
func (p *place) ReadByte() (byte, error) {
	b, err := p.Reader.ReadByte()
	if err == nil {
		p.at++
	}
	return b, err
}

// count reads the header and the state of a backup, and counts the objects in the state.
func count(r io.Reader) (*Contents, error) {
	at := &place{bufio.NewReaderSize(r, bufferBytes), int64(leadBytes)}
	c := &Contents{Header: &statev1.BackupHeader{}}
	if err := (protodelim.UnmarshalOptions{MaxSize: maxHeaderBytes}).UnmarshalFrom(at, c.Header); err != nil {
		return nil, fmt.Errorf("read the header of the backup: %w", err)
	}
	c.from = at.at
	limits := protodelim.UnmarshalOptions{MaxSize: maxObjectBytes}
	var header statev1.SnapshotHeader
	if err := limits.UnmarshalFrom(at, &header); err != nil {
		return nil, fmt.Errorf("read the cluster's state in the backup: %w", err)
	}
	if header.GetFormat() > dataformat.Manager() {
		return nil, fmt.Errorf("%w: the cluster's state in the backup has format %d, and this program knows formats up to %d: upgrade Warren first", ErrNewer, header.GetFormat(), dataformat.Manager())
	}
	for i := range header.GetObjects() {
		var o statev1.Object
		if err := limits.UnmarshalFrom(at, &o); err != nil {
			return nil, fmt.Errorf("read object %d of %d in the backup: %w", i+1, header.GetObjects(), err)
		}
		c.add(&o)
	}
	if _, err := at.ReadByte(); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read the backup: after the %d objects of the cluster's state, there is more data than expected", header.GetObjects())
	}
	c.to = at.at
	return c, nil
}

func (c *Contents) add(o *statev1.Object) {
	c.Objects++
	switch o := o.GetKind().(type) {
	case *statev1.Object_Node:
		c.Nodes++
	case *statev1.Object_Service:
		c.Services++
	case *statev1.Object_Task:
		c.Tasks++
	case *statev1.Object_User:
		c.Users++
	case *statev1.Object_Member:
		c.Managers = append(c.Managers, o.Member.GetMeta().GetId())
	}
}
