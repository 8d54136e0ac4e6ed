package keyring

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/cuemby/warren/internal/manager/trust/authority"
)

// The kinds of PEM blocks in the files.
const (
	pemClusterKey       = "WARREN CLUSTER KEY"
	pemSealedClusterKey = "WARREN SEALED CLUSTER KEY"
	pemPrivateKey       = "PRIVATE KEY"
	pemSealedPrivateKey = "WARREN SEALED PRIVATE KEY"
	pemCertificate      = "CERTIFICATE"

	versionHeader = "Authority-Version"
)

const (
	// maxFileBytes limits the size of a file. Certificates are the largest part of a file, and a
	// file contains several certificates while the CA is being replaced.
	maxFileBytes = 64 << 10
)

// keyFileContent is the content of cluster.key.
type keyFileContent struct {
	sealed  bool
	version uint64
	content []byte
}

func (f keyFileContent) encode() []byte {
	kind := pemClusterKey
	if f.sealed {
		kind = pemSealedClusterKey
	}
	return pem.EncodeToMemory(&pem.Block{
		Type: kind, Headers: map[string]string{versionHeader: strconv.FormatUint(f.version, 10)}, Bytes: f.content,
	})
}

func decodeKeyFile(text []byte) (keyFileContent, error) {
	block, rest := pem.Decode(text)
	if block == nil || len(bytes.TrimSpace(rest)) > 0 || block.Type != pemClusterKey && block.Type != pemSealedClusterKey {
		return keyFileContent{}, errors.New("the file must contain exactly one key in PEM format")
	}
	version, err := strconv.ParseUint(block.Headers[versionHeader], 10, 64)
	if err != nil {
		return keyFileContent{}, fmt.Errorf("the header %s of the file contains %q, which is not a number", versionHeader, block.Headers[versionHeader])
	}
	if len(block.Bytes) == 0 {
		return keyFileContent{}, errors.New("the key in the file is empty")
	}
	return keyFileContent{sealed: block.Type == pemSealedClusterKey, version: version, content: block.Bytes}, nil
}

// sealIdentity encrypts the private key in encoded credentials with the cluster's key.
func sealIdentity(text []byte, key *authority.Key) ([]byte, error) {
	return eachBlock(text, pemPrivateKey, func(block *pem.Block) error {
		if key == nil {
			return errors.New("the cluster's key, which seals the private key, is missing")
		}
		sealed, err := key.Seal(purposePrivateKey, block.Bytes)
		block.Type, block.Bytes = pemSealedPrivateKey, sealed
		return err
	})
}

// unsealIdentity reverses sealIdentity. It reports whether the private key was sealed.
func unsealIdentity(text []byte, key *authority.Key) (open []byte, sealed bool, err error) {
	open, err = eachBlock(text, pemSealedPrivateKey, func(block *pem.Block) error {
		sealed = true
		if key == nil {
			return errors.New("the private key in the file is sealed with the cluster's key, and " + keyFile + " is missing: restore " + keyFile + " from a copy of the data folder, or empty that folder and let the manager join again")
		}
		private, err := key.Open(purposePrivateKey, block.Bytes)
		block.Type, block.Bytes = pemPrivateKey, private
		return err
	})
	return open, sealed, err
}

// eachBlock changes all PEM blocks of one kind in a text.
func eachBlock(text []byte, kind string, change func(*pem.Block) error) ([]byte, error) {
	var changed bytes.Buffer
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == kind {
			if err := change(block); err != nil {
				return nil, err
			}
		}
		if err := pem.Encode(&changed, block); err != nil {
			return nil, err
		}
	}
	return changed.Bytes(), nil
}

// read returns the content of a file. It also changes the file's mode so that only the owner may
// read the file.
func read(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil {
		return nil, err
	} else if info.Mode().Perm()&0o077 != 0 {
		if err := f.Chmod(0o600); err != nil {
			return nil, fmt.Errorf("other users may read the file, and its mode cannot be changed: %w", err)
		}
	}
	text, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err == nil && len(text) > maxFileBytes {
		err = fmt.Errorf("the file is larger than %d bytes, so it cannot be a key file", maxFileBytes)
	}
	return text, err
}

func syncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// removeIncomplete deletes incomplete files that a crash has left during a write (pki.WriteSecret).
func removeIncomplete(dir string) error {
	var all []error
	for _, name := range []string{keyFile, identityFile} {
		if err := os.Remove(filepath.Join(dir, name+".new")); !errors.Is(err, fs.ErrNotExist) {
			all = append(all, err)
		}
	}
	return errors.Join(all...)
}
