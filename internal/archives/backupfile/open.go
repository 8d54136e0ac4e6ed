package backupfile

import (
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"io"
)

// Reader reads a backup and decrypts it if necessary.
type Reader struct {
	// Encrypted reports whether the file is encrypted.
	Encrypted bool

	from io.Reader
	sum  hash.Hash
	size int64
}

// Open opens a backup. If it is encrypted, Open calls `ask` for the passphrase. It returns
// backupfile.ErrPassphrase if the passphrase is wrong.
func Open(from io.Reader, ask func() (string, error)) (*Reader, error) {
	r := &Reader{sum: sha256.New()}
	var err error
	r.from, r.Encrypted, err = Decrypt(io.TeeReader(from, io.MultiWriter(r.sum, (*counter)(&r.size))), ask)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Read implements io.Reader.
func (r *Reader) Read(b []byte) (int, error) { return r.from.Read(b) }

// Size returns how many bytes of the file have been read so far.
func (r *Reader) Size() int64 { return r.size }

// Sum returns the SHA-256 of the bytes that have been read so far. After the whole file has been
// read, it equals the output of sha256sum.
func (r *Reader) Sum() string { return hex.EncodeToString(r.sum.Sum(nil)) }
