package keyring

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/trust/pki"
	"github.com/cuemby/warren/internal/trust/tokens"
)

var (
	// ErrLocked means that the files are sealed and that the ring has not received the unlock key
	// yet.
	ErrLocked = errors.New("this manager is locked")
	// ErrNotLocked means that the ring is not locked.
	ErrNotLocked = errors.New("this manager is not locked")
	// ErrWrongKey means that a key does not open the files.
	ErrWrongKey = errors.New("the unlock key is wrong: `warrenctl cluster unlock-key` on another manager prints the right one. " +
		"If the key was replaced while this manager was down, use the previous key")
	// ErrEarly means that the ring received a wrong key a moment ago and does not accept a key yet.
	ErrEarly = errors.New("a wrong unlock key was given a moment ago")
	// ErrTaken means that the ring contains the key of another cluster.
	ErrTaken = errors.New("this manager has the key of another cluster")
)

// State describes whether the keys in the files can be used.
type State int

// States of the files.
const (
	// None means that the folder does not contain the cluster's key.
	None State = iota
	// Open means that the keys can be used.
	Open
	// Locked means that the ring needs the unlock key.
	Locked
)

const (
	keyFile      = "cluster.key"
	identityFile = "identity.pem"
	// firstKeyFile contains the private key of a manager without a certificate. When the manager
	// has a certificate, the private key is only in identityFile.
	firstKeyFile = "manager.key"

	// The purposes for which data is sealed. Data that was sealed for one purpose cannot be opened
	// for another.
	purposeClusterKey = "cluster key file"
	purposePrivateKey = "private key file"

	// firstWait is how long the ring accepts no key after the first wrong key. With each wrong key,
	// this time doubles, up to lastWait.
	firstWait = time.Second
	lastWait  = 30 * time.Second
)

// Ring contains the cluster's key and the manager's credentials, as they are stored in the files of
// a data folder. It is safe for concurrent use.
type Ring struct {
	dir      string
	unlocked chan struct{} // closed when the ring is not locked

	mu       sync.Mutex
	key      *authority.Key   // nil if there is no key, or if it is locked
	identity *pki.Credentials // nil if there are no credentials, or if they are locked
	// unlockKey is the key that seals cluster.key, or nil if the file is not sealed. version is the
	// version of the authority's object from which the unlock key was read. The ring ignores unlock
	// keys from earlier versions of this object.
	unlockKey *tokens.UnlockKey
	version   uint64
	// privateKeySealed reports whether the private key is sealed in its file.
	privateKeySealed bool
	// These fields are set only while the ring is locked: the sealed key, and the text of
	// identityFile.
	sealedKey      []byte
	lockedIdentity []byte

	wait        time.Duration // the wait after the last wrong key; 0 if there was none
	nextAttempt time.Time     // the ring accepts no key before this time
}

// New returns the key ring of a data folder. It is empty until Load is called.
func New(dir string) *Ring { return &Ring{dir: dir, unlocked: make(chan struct{})} }

// OpenFolder returns the loaded key ring of a data folder.
func OpenFolder(dir string) (*Ring, error) {
	r := New(dir)
	if err := r.Load(); err != nil {
		return nil, err
	}
	return r, nil
}

// Load reads the files of the data folder, which may be missing. It deletes incomplete files that a
// crash has left. Call it once.
func (r *Ring) Load() error {
	if err := removeIncomplete(r.dir); err != nil {
		return fmt.Errorf("open the manager's keys: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.readFiles(); err != nil {
		return err
	}
	if r.sealedKey == nil {
		close(r.unlocked)
	}
	return nil
}

func (r *Ring) readFiles() error {
	text, err := read(r.path(keyFile))
	if err == nil {
		err = r.parseKey(text)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the cluster's key %s: %w: restore the file from a copy of the data folder, or empty that folder and let the manager join again", r.path(keyFile), err)
	}
	text, err = read(r.path(identityFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil && r.sealedKey != nil:
		r.lockedIdentity = text
	case err == nil:
		err = r.parseIdentity(text, r.key)
	}
	if err != nil {
		return fmt.Errorf("read the manager's certificate %s: %w", r.path(identityFile), err)
	}
	return r.removeFirstKey()
}

// removeFirstKey deletes firstKeyFile, if it exists.
func (r *Ring) removeFirstKey() error {
	if err := os.Remove(r.path(firstKeyFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the second copy of the manager's private key: %w", err)
	}
	return nil
}

func (r *Ring) parseKey(text []byte) error {
	f, err := decodeKeyFile(text)
	if err != nil {
		return err
	}
	r.version = f.version
	if f.sealed {
		r.sealedKey = f.content
		return nil
	}
	key, err := authority.ParseKey(f.content)
	r.key = &key
	return err
}

func (r *Ring) parseIdentity(text []byte, key *authority.Key) error {
	open, sealed, err := unsealIdentity(text, key)
	if err != nil {
		return err
	}
	mine, err := pki.Decode(open)
	if err != nil {
		return err
	}
	r.identity, r.privateKeySealed = mine, sealed
	return nil
}

func (r *Ring) path(name string) string { return filepath.Join(r.dir, name) }

// State returns the state of the files.
func (r *Ring) State() State {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.sealedKey != nil:
		return Locked
	case r.key != nil:
		return Open
	}
	return None
}

// Unlocked returns a channel that is closed as soon as the keys are not locked. If the files are
// not sealed, Load closes the channel. If they are sealed, Unlock closes the channel when it has
// opened the files, or Delete when it has deleted them.
func (r *Ring) Unlocked() <-chan struct{} { return r.unlocked }

// ClusterKey returns the cluster's key, or false if there is no key or it is locked.
func (r *Ring) ClusterKey() (authority.Key, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.key == nil {
		return authority.Key{}, false
	}
	return *r.key, true
}

// Credentials returns the manager's certificate and private key, or nil if there are none or they
// are locked.
func (r *Ring) Credentials() *pki.Credentials {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.identity
}

// Certificate returns the manager's certificate, or nil if there is none. The certificate is not
// secret, so a locked ring returns it too.
func (r *Ring) Certificate() *x509.Certificate {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.identity != nil {
		return r.identity.Certificate()
	}
	for block, rest := pem.Decode(r.lockedIdentity); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == pemCertificate {
			if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
				return cert
			}
		}
	}
	return nil
}

// Unlock opens the files with the unlock key. It fails with ErrNotLocked or ErrWrongKey. After a
// wrong key, it fails with ErrEarly for some time. This time becomes longer with each wrong key.
func (r *Ring) Unlock(k tokens.UnlockKey) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sealedKey == nil {
		return ErrNotLocked
	}
	now := time.Now()
	if left := r.nextAttempt.Sub(now); left > 0 {
		return fmt.Errorf("%w: try again in %s", ErrEarly, max(left.Round(time.Second), time.Second))
	}
	secret, err := authority.Unseal(k.Secret(), purposeClusterKey, r.sealedKey)
	if err != nil {
		r.wait = min(max(2*r.wait, firstWait), lastWait)
		r.nextAttempt = now.Add(r.wait)
		return ErrWrongKey
	}
	key, err := authority.ParseKey(secret)
	if err != nil {
		return fmt.Errorf("read the cluster's key %s: %w", r.path(keyFile), err)
	}
	if r.lockedIdentity != nil {
		if err := r.parseIdentity(r.lockedIdentity, &key); err != nil {
			return fmt.Errorf("read the manager's certificate %s: %w", r.path(identityFile), err)
		}
	}
	r.key, r.unlockKey = &key, &k
	r.sealedKey, r.lockedIdentity, r.wait, r.nextAttempt = nil, nil, 0, time.Time{}
	close(r.unlocked)
	return nil
}

// SaveClusterKey saves the cluster's key. Call it before anything is encrypted with the key. Even
// with autolock, the file is not sealed until Sync is called. SaveClusterKey fails with ErrLocked
// if the ring has not received the unlock key yet, and with ErrTaken if the ring contains a
// different key.
func (r *Ring) SaveClusterKey(k authority.Key) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.sealedKey != nil:
		return fmt.Errorf("save the cluster's key: %w", ErrLocked)
	case r.key != nil && r.key.Equal(k):
		return nil
	case r.key != nil:
		return fmt.Errorf("save the cluster's key: %w: run `warrenctl cluster leave` first", ErrTaken)
	}
	return r.writeKey(k, nil, 0)
}

// SaveCredentials saves the manager's certificate and private key. If autolock is on, the private
// key is sealed. After a crash, the file has either the old content or the new content.
// SaveCredentials fails with ErrLocked if the ring has not received the unlock key yet.
func (r *Ring) SaveCredentials(c *pki.Credentials) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sealedKey != nil {
		return fmt.Errorf("save the manager's certificate: %w", ErrLocked)
	}
	if err := r.writeIdentity(c, r.unlockKey != nil); err != nil {
		return err
	}
	return r.removeFirstKey()
}

// Reseal seals the files with an unlock key, or stores them unsealed if the key is nil. `version`
// is the version of the authority's object from which the unlock key was read. Reseal ignores a
// version that is older than the last one. Otherwise a manager that reads its log again would
// return to an old unlock key, which nobody has any more. At every moment, either the old key or
// the new key opens the files. Reseal fails with ErrLocked while the manager is locked.
func (r *Ring) Reseal(version uint64, to *tokens.UnlockKey) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sealedKey != nil {
		return fmt.Errorf("seal the manager's keys: %w", ErrLocked)
	}
	if r.key == nil || version < r.version {
		return nil
	}
	seal := to != nil
	// Seal the private key before cluster.key, and unseal it after cluster.key. If the manager
	// crashes between the two writes, cluster.key is not sealed and can therefore open the private
	// key.
	if seal {
		if err := r.sealPrivateKey(true); err != nil {
			return err
		}
	}
	if same := seal == (r.unlockKey != nil) && (!seal || r.unlockKey.Equal(*to)); !same {
		if err := r.writeKey(*r.key, to, version); err != nil {
			return err
		}
	}
	return r.sealPrivateKey(seal)
}

// sealPrivateKey writes identityFile. The private key in the file is sealed if `seal` is set.
func (r *Ring) sealPrivateKey(seal bool) error {
	if r.identity == nil || r.privateKeySealed == seal {
		return nil
	}
	return r.writeIdentity(r.identity, seal)
}

func (r *Ring) writeKey(k authority.Key, unlockKey *tokens.UnlockKey, version uint64) error {
	f := keyFileContent{version: version, content: k.Secret()}
	var err error
	if unlockKey != nil {
		f.sealed = true
		f.content, err = authority.Seal(unlockKey.Secret(), purposeClusterKey, k.Secret())
	}
	if err == nil {
		err = pki.WriteSecret(r.path(keyFile), f.encode())
	}
	if err != nil {
		return fmt.Errorf("save the cluster's key: %w", err)
	}
	r.key, r.unlockKey, r.version = &k, unlockKey, version
	return nil
}

func (r *Ring) writeIdentity(c *pki.Credentials, seal bool) error {
	text, err := c.Encode()
	if err == nil && seal {
		text, err = sealIdentity(text, r.key)
	}
	if err == nil {
		err = pki.WriteSecret(r.path(identityFile), text)
	}
	if err != nil {
		return fmt.Errorf("save the manager's certificate: %w", err)
	}
	r.identity, r.privateKeySealed = c, seal
	return nil
}

// Delete deletes the files, for a manager that leaves its cluster. The ring may be locked.
func (r *Ring) Delete() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range []string{identityFile, keyFile} {
		if err := os.Remove(r.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove the manager's keys: %w", err)
		}
	}
	if err := syncDir(r.dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the manager's keys: %w", err)
	}
	if r.sealedKey != nil {
		close(r.unlocked)
	}
	r.key, r.identity, r.unlockKey, r.version, r.privateKeySealed = nil, nil, nil, 0, false
	r.sealedKey, r.lockedIdentity, r.wait, r.nextAttempt = nil, nil, 0, time.Time{}
	return nil
}
