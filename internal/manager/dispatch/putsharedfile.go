package dispatch

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	sharedFileKind = warrenv1.SecretKind_SECRET_KIND_SHARED_FILE
	// maxPutAttempts limits how many times a write is repeated because the file has changed in the
	// meantime. Such conflicts are rare: only one node writes files, and it never writes a file
	// twice at the same time.
	maxPutAttempts = 8
)

const (
	// The files of the internal CA.
	authorityCertificate = "internal/ca.crt"
	authorityKey         = "internal/ca.key"
	// authorityReplaced is the remaining lifetime below which the internal CA can be replaced.
	// warren-ingress replaces the CA 30 days before it expires.
	authorityReplaced = 60 * 24 * time.Hour
)

// SealSecret encrypts one version of a secret's value, so that the state can store it.
type SealSecret func(secretID string, version uint64, value []byte) (*statev1.SecretData, error)

// WithSharedFiles sets the function that encrypts the files of warren-ingress for the state.
func WithSharedFiles(seal SealSecret) Option {
	return func(d *Dispatcher) { d.sealSecret = seal }
}

func cannotSeal(string, uint64, []byte) (*statev1.SecretData, error) {
	return nil, errors.New("this manager cannot encrypt secrets")
}

// PutSharedFile implements warrenv1connect.SessionServiceHandler. Writing the same content again, or
// deleting a file that does not exist, changes nothing.
func (d *Dispatcher) PutSharedFile(ctx context.Context, req *warrenv1.PutSharedFileRequest) (*warrenv1.PutSharedFileResponse, error) {
	name := req.GetName()
	if strings.HasPrefix(name, netconfig.SecretFiles) || strings.HasPrefix(name, netconfig.ConfigFiles) || strings.IndexByte(name, 0) >= 0 {
		return nil, connect.Errorf(connect.CodeInvalidArgument, "%q cannot be the name of a shared file: it must not contain a zero byte, "+
			"and names below %s and %s belong to users", name, netconfig.SecretFiles, netconfig.ConfigFiles)
	}
	for range maxPutAttempts {
		s := d.store.Snapshot()
		node := caller.From(ctx).Name
		if chosen := netconfig.CertificateNode(s); chosen == nil || chosen.GetMeta().GetId() != node {
			return nil, connect.Errorf(connect.CodeFailedPrecondition, "%s manages the certificates of the cluster now", otherNode(chosen))
		}
		if err := d.checkHasFiles(node); err != nil {
			return nil, err
		}
		if !s.Knows(&warrenv1.Secret{}) {
			return nil, connect.NewError(connect.CodeUnavailable, "a manager runs a version that does not know secrets: upgrade all managers first")
		}
		if err := d.keepAuthority(s, req); err != nil {
			return nil, err
		}
		t, err := d.decideSharedFile(s, req)
		if err != nil {
			return nil, err
		}
		if t.Len() == 0 {
			return &warrenv1.PutSharedFileResponse{}, nil
		}
		results, err := d.proposer.Propose(ctx, t)
		if err != nil {
			return nil, err
		}
		if results == nil {
			return &warrenv1.PutSharedFileResponse{}, nil
		}
		if errors.Is(results[0], state.ErrMalformed) {
			return nil, fmt.Errorf("store the shared file %s: %w", name, results[0])
		}
	}
	return nil, connect.Errorf(connect.CodeAborted, "the shared file %s is being changed all the time: try again later", name)
}

func otherNode(n *warrenv1.Node) string {
	if n == nil {
		return "no node"
	}
	return "node " + n.GetFacts().GetHostname()
}

// checkHasFiles returns an error if a node has not received all shared files in its current
// session. Such a node may obtain a certificate that the cluster has, or replace a newer file by an
// older one.
func (d *Dispatcher) checkHasFiles(node string) error {
	l, _ := d.current()
	if l == nil {
		return notLeading()
	}
	if s := l.session(node); s != nil {
		s.mu.Lock()
		has := s.hasFiles
		s.mu.Unlock()
		if has {
			return nil
		}
	}
	return connect.NewError(connect.CodeAborted, "this node has not received all files for web requests yet: try again")
}

// keepAuthority returns an error if a file would replace the internal CA, which clients trust, long
// before the CA expires. This can happen if a node was disconnected and then manages the
// certificates again: it creates another CA, because it has not received the files of the existing
// CA yet.
func (d *Dispatcher) keepAuthority(s state.Snapshot, m *warrenv1.PutSharedFileRequest) error {
	if m.GetName() != authorityKey || m.GetDelete() {
		return nil
	}
	read := func(name string) []byte {
		id := specs.SecretID(sharedFileKind, name)
		content, err := d.openSecret(s, id, specs.CurrentVersion(s.Secret(id)).GetNumber())
		if err != nil {
			return nil
		}
		return content
	}
	key := read(authorityKey)
	pair, err := tls.X509KeyPair(read(authorityCertificate), key)
	if err == nil && time.Until(pair.Leaf.NotAfter) > authorityReplaced && !bytes.Equal(key, m.GetContent()) {
		return connect.NewError(connect.CodeAborted, "the cluster already has an internal CA, which this node has not received yet: try again")
	}
	return nil
}

// decideSharedFile returns the transaction that stores or deletes a file. It deletes the earlier
// content, because nobody needs it.
func (d *Dispatcher) decideSharedFile(s state.Snapshot, m *warrenv1.PutSharedFileRequest) (*state.Transaction, error) {
	t, now := state.New(time.Now()), timestamppb.Now()
	id := specs.SecretID(sharedFileKind, m.GetName())
	file := s.Secret(id)
	version := specs.CurrentVersion(file).GetNumber()
	if m.GetDelete() && file == nil {
		return t, nil
	}
	if file != nil {
		content, err := d.openSecret(s, id, version)
		if !m.GetDelete() && err == nil && bytes.Equal(content, m.GetContent()) {
			return t, nil
		}
		if before := s.SecretData(state.SecretDataID(id, version)); before != nil {
			t.Delete(before)
		}
	}
	if m.GetDelete() {
		t.Delete(file)
		return t, nil
	}
	if err := checkSharedSpace(s, file, len(m.GetContent())); err != nil {
		return nil, err
	}
	data, err := d.sealSecret(id, version+1, m.GetContent())
	if err != nil {
		return nil, err
	}
	t.Create(data)
	versions := []*warrenv1.SecretVersion{{Number: version + 1, CreatedAt: now, SizeBytes: uint32(len(m.GetContent()))}}
	if file == nil {
		t.Create(&warrenv1.Secret{Meta: &warrenv1.Meta{Id: id}, Spec: &warrenv1.SecretSpec{Kind: sharedFileKind, Name: m.GetName()}, Versions: versions})
	} else {
		state.Update(t, file, func(after *warrenv1.Secret) { after.Versions = versions })
	}
	return t, nil
}

// checkSharedSpace returns an error if the state cannot store `size` more bytes in the file
// `replaced`, which is nil for a new file.
func checkSharedSpace(s state.Snapshot, replaced *warrenv1.Secret, size int) error {
	count, total := 1, size
	for file := range s.Secrets(sharedFileKind) {
		if file != replaced {
			count++
			total += int(specs.CurrentVersion(file).GetSizeBytes())
		}
	}
	if count > specs.MaxSharedFiles || total > specs.MaxSharedFileBytes {
		return connect.Errorf(connect.CodeResourceExhausted, "the cluster can store at most %d files for its certificates, and %d MiB in total: remove routes whose certificates are not needed, or use a wildcard certificate",
			specs.MaxSharedFiles, specs.MaxSharedFileBytes>>20)
	}
	return nil
}
