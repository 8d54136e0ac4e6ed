// Package identity manages the identity of this manager: its id, its private key and its
// certificate.
//
// Start with Identity, which contains the id and the private key, and Certificate, which keeps the
// certificate valid. Every manager has the cluster's key and issues its own certificate.
package identity

import (
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/trust/pki"
)

const (
	idFile = "manager-id"
	// keyFile contains the private key until the manager has a certificate. Package keyring then
	// stores the key together with the certificate, and deletes this file.
	keyFile = "manager.key"
)

// Identity contains the id and the private key of this manager. The id is derived from the key
// (pki.NameOf). The key is generated when the manager first starts, and again after it has left a
// cluster.
type Identity struct {
	dir         string
	credentials *pki.Holder
	id          atomic.Pointer[string]
}

// New returns the identity in a data folder. It has no id until Load is called.
func New(dir string, credentials *pki.Holder) *Identity {
	return &Identity{dir: dir, credentials: credentials}
}

// ID returns the manager's id, or "" before Load.
func (i *Identity) ID() string {
	if id := i.id.Load(); id != nil {
		return *id
	}
	return ""
}

// Load reads the id from the data folder. If there is none, it generates a key and an id.
func (i *Identity) Load() error {
	path := filepath.Join(i.dir, idFile)
	text, err := os.ReadFile(path)
	switch {
	case err == nil:
		mine := strings.TrimSpace(string(text))
		if len(mine) != id.Length || !id.IsPrefix(mine) {
			return fmt.Errorf("read the manager's id: %s contains %q, which is not an id: restore the file from a backup of the data folder", path, mine)
		}
		i.id.Store(&mine)
		return nil
	case !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("read the manager's id: %w", err)
	}
	return i.generate()
}

func (i *Identity) generate() error {
	key, err := pki.NewKey()
	if err != nil {
		return err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return fmt.Errorf("encode the manager's key: %w", err)
	}
	name, err := pki.NameOf(&key.PublicKey)
	if err != nil {
		return err
	}
	// Write the key first: without the key, a manager could never prove that the id is its own.
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	if err := pki.WriteSecret(filepath.Join(i.dir, keyFile), text); err != nil {
		return fmt.Errorf("save the manager's key: %w", err)
	}
	if err := pki.WriteSecret(filepath.Join(i.dir, idFile), []byte(name+"\n")); err != nil {
		return fmt.Errorf("save the manager's id: %w", err)
	}
	i.id.Store(&name)
	return nil
}

// PrivateKey returns the key for the manager's certificates.
func (i *Identity) PrivateKey() (*ecdsa.PrivateKey, error) {
	if mine := i.credentials.Get(); mine != nil {
		return mine.Key(), nil
	}
	path := filepath.Join(i.dir, keyFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read the manager's key: %w", err)
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, fmt.Errorf("read the manager's key: %s contains no key: restore the file from a backup of the data folder", path)
	}
	return pki.ParseKey(block.Bytes)
}

// Delete removes the id and the key from the data folder. Load then generates new ones.
func (i *Identity) Delete() error {
	for _, name := range []string{idFile, keyFile} {
		if err := os.Remove(filepath.Join(i.dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove the manager's identity: %w", err)
		}
	}
	return nil
}
