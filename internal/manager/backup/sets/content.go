package sets

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"
	"sync"

	"filippo.io/age"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/manager/backup/targets"
)

const (
	maxContentBytes = 256 << 20
	// maxHeaderBytes limits the header of an encrypted file, which age keeps in memory.
	maxHeaderBytes = 64 << 10
)

func digestOf(data []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(data)) }

// PutContent stores a stack's deploy and secrets, and returns the value for StackBackup.content.
func (w *Writer) PutContent(ctx context.Context, data []byte) (string, error) {
	if len(data) > maxContentBytes {
		return "", targets.Finalf("%w", inputlimit.TooLarge("the deploy with its files and secrets", maxContentBytes))
	}
	return w.PutBlob(ctx, digestOf(data), func(to io.Writer) error {
		_, err := to.Write(data)
		return err
	})
}

// PutBlob stores the output of `write`, unless the set already has a file with this digest. It
// returns the file's name for StackBackup.blobs. The name is an HMAC of the digest with the set's
// key: a plain digest would let anyone who can list the target verify a guessed secret.
func (w *Writer) PutBlob(ctx context.Context, digest string, write func(io.Writer) error) (string, error) {
	name := w.key.derive(contentDir, digest)
	path := w.path(contentDir, name+suffix)
	if has, err := w.hasContent(ctx, name, digest); has || err != nil {
		return name, err
	}
	plain, to := io.Pipe()
	var writing sync.WaitGroup
	defer writing.Wait()
	defer plain.Close()
	writing.Go(func() { to.CloseWithError(write(to)) })
	encrypted, err := age.EncryptReader(verify(plain, digest), w.key.identity.Recipient())
	if err != nil {
		return "", err
	}
	return name, w.put(ctx, path, encrypted, -1)
}

// Content returns what PutContent has stored.
func (b *Backup) Content(ctx context.Context) ([]byte, error) {
	file, err := b.openContent(ctx, b.Record.GetContent())
	if err != nil {
		return nil, forUser(err)
	}
	defer file.Close()
	data, err := inputlimit.ReadAll(file, "the file", maxContentBytes)
	if err == nil && b.key.derive(contentDir, digestOf(data)) != b.Record.GetContent() {
		err = errDamaged
	}
	if err != nil {
		return nil, forUser(fmt.Errorf("read the deploy of backup %s: %w", b.Record.GetId(), err))
	}
	return data, nil
}

// Blob returns what PutBlob has stored. The last read fails if the data has another digest.
func (b *Backup) Blob(ctx context.Context, digest string) (io.ReadCloser, error) {
	file, err := b.openContent(ctx, b.Record.GetBlobs()[digest])
	if err != nil {
		return nil, forUser(err)
	}
	return readCloser{verify(file, digest), file}, nil
}

func (b *Backup) openContent(ctx context.Context, name string) (io.ReadCloser, error) {
	if !digestName.MatchString(name) {
		return nil, fmt.Errorf("backup %s does not contain these files", b.Record.GetId())
	}
	file, err := b.tree.Open(ctx, b.path(contentDir, name+suffix), 0, 0)
	if err != nil {
		return nil, err
	}
	plain, err := b.key.decryptContent(file)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("decrypt %s/%s/%s: %w", b.location(), contentDir, name+suffix, err), file.Close())
	}
	return readCloser{plain, file}, nil
}

func (k *key) decryptContent(file io.Reader) (io.Reader, error) {
	limited := &io.LimitedReader{R: file, N: maxHeaderBytes}
	plain, err := age.Decrypt(limited, k.identity)
	limited.N = math.MaxInt64
	return plain, err
}

type readCloser struct {
	io.Reader
	io.Closer
}

var errDamaged = errors.New("the data is incomplete or damaged")

// verified is a reader that returns io.EOF only if the data matches the expected digest. Its other
// errors wrap errDamaged, but not their cause, because callers of io.ReadFull would mistake
// io.ErrUnexpectedEOF for the end of the data.
type verified struct {
	from   io.Reader
	sum    hash.Hash
	digest string
}

func verify(from io.Reader, digest string) io.Reader { return verified{from, sha256.New(), digest} }

// Read implements io.Reader.
func (v verified) Read(b []byte) (int, error) {
	n, err := v.from.Read(b)
	v.sum.Write(b[:n])
	switch {
	case err == nil:
		return n, nil
	case !errors.Is(err, io.EOF):
		return 0, fmt.Errorf("%w: %s", errDamaged, err.Error())
	case fmt.Sprintf("sha256:%x", v.sum.Sum(nil)) != v.digest:
		return 0, errDamaged
	}
	return n, io.EOF
}
