package sets

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"filippo.io/age"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/backup/targets"
)

const (
	maxKeyBytes = 16 << 10
	// maxPassphrase is the limit of BackupSource.passphrase.
	maxPassphrase = 4 << 10
	// keyCacheTime is how long an unused key stays in memory, with its records.
	keyCacheTime = 25 * time.Hour
)

// keyID identifies a key in the cache. It contains the whole encrypted key file, so that the cached
// data of a set is not used for a new set with the same name.
type keyID struct{ set, file, passphrase string }

// key is the decrypted key of a set, with what is known about the set's immutable files.
type key struct {
	keyID
	identity *age.X25519Identity
	records  sync.Map  // *warrenv1.StackBackup by targets.File
	users    sync.Map  // the user names in the keys of repositories, by the ids of these keys
	sizes    sync.Map  // of the files in repositories and of intact content, by their paths
	usedAt   time.Time // Store.mu guards it
}

// derive returns a value that only the owner of the key can compute.
func (k *key) derive(purpose, name string) string {
	mac := hmac.New(sha256.New, []byte(k.identity.String()))
	mac.Write([]byte(purpose + "/" + name))
	return hex.EncodeToString(mac.Sum(nil))
}

func checkPassphrase(p string) error {
	if strings.TrimSpace(p) == "" || len(p) > maxPassphrase || !utf8.ValidString(p) {
		return targets.Finalf("the passphrase must be a text of 1 to %d bytes: give one with --passphrase-file", maxPassphrase)
	}
	return nil
}

// loadKey reads the key of the set. The error wraps targets.ErrMissing if there is none.
func (s *set) loadKey(ctx context.Context) error {
	file, err := s.tree.ReadFile(ctx, s.path(keyFile), maxKeyBytes)
	if errors.Is(err, targets.ErrMissing) {
		return targets.Finalf("%s/%s: %w, and the backups need it: put it back, or move the folder away to begin again",
			s.location(), keyFile, targets.ErrMissing)
	}
	if err != nil {
		return err
	}
	for _, passphrase := range s.source.passphrases {
		if s.key = s.store.cachedKey(keyID{s.name, string(file), passphrase}, nil); s.key != nil {
			return nil
		}
	}
	s.store.deriving.Lock()
	defer s.store.deriving.Unlock()
	for _, passphrase := range s.source.passphrases {
		identity, err := decryptKey(file, passphrase)
		if err == nil {
			s.key = s.store.cachedKey(keyID{s.name, string(file), passphrase}, identity)
			return nil
		}
		if passphrase != "" && !errors.As(err, new(*age.NoIdentityMatchError)) {
			return targets.Finalf("%s/%s is damaged: replace it by a copy, or move the folder away to begin again", s.location(), keyFile)
		}
	}
	return targets.Finalf("%w for the backups in %s: give the passphrase of their first backup; "+
		"a new passphrase needs another folder", backupfile.ErrPassphrase, s.location())
}

// cachedKey returns a key from memory, or nil. With an identity, it adds the key if it is missing.
func (s *Store) cachedKey(id keyID, identity *age.X25519Identity) *key {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.keys, func(_ keyID, k *key) bool { return time.Since(k.usedAt) > keyCacheTime })
	if s.keys[id] == nil {
		if identity == nil {
			return nil
		}
		s.keys[id] = &key{keyID: id, identity: identity}
	}
	s.keys[id].usedAt = time.Now()
	return s.keys[id]
}

func decryptKey(file []byte, passphrase string) (*age.X25519Identity, error) {
	defer debug.FreeOSMemory() // which scrypt has used
	with, err := age.NewScryptIdentity(passphrase)
	if err != nil {
		return nil, err
	}
	with.SetMaxWorkFactor(backupfile.DefaultWork)
	text, err := decrypt(file, with)
	if err != nil {
		return nil, err
	}
	return age.ParseX25519Identity(strings.TrimSpace(string(text)))
}

// createKey begins a new set.
func (s *set) createKey(ctx context.Context) error {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return err
	}
	passphrase, err := age.NewScryptRecipient(s.source.passphrases[0])
	if err != nil {
		return err
	}
	passphrase.SetWorkFactor(s.store.work)
	s.store.deriving.Lock()
	file, err := encrypt([]byte(identity.String()+"\n"), passphrase)
	debug.FreeOSMemory()
	s.store.deriving.Unlock()
	if err != nil {
		return err
	}
	files, err := s.tree.List(ctx, s.name, true)
	if err := cmp.Or(err, s.store.o.Leading(ctx)); err != nil {
		return err
	}
	// Write the new key only if the set has no data. Existing files were encrypted with another
	// key, so loadKey must then find that key, or fail.
	if !slices.ContainsFunc(files, func(f targets.File) bool { return f.Size > 0 }) {
		if err := s.tree.Create(ctx, s.path(keyFile), file); err != nil {
			return err
		}
		s.store.cachedKey(keyID{s.name, string(file), s.source.passphrases[0]}, identity)
	}
	return s.loadKey(ctx)
}

func encrypt(text []byte, to age.Recipient) ([]byte, error) {
	file, err := age.EncryptReader(bytes.NewReader(text), to)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(file)
}

func decrypt(file []byte, with age.Identity) ([]byte, error) {
	text, err := age.Decrypt(bytes.NewReader(file), with)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(text)
}
