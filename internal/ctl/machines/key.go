package machines

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/ProtonMail/go-crypto/openpgp"
	pgparmor "github.com/ProtonMail/go-crypto/openpgp/armor"

	"github.com/cuemby/warren/internal/texts"
)

// armor begins the form of a key that apt, dnf and zypper all accept.
const armor = "-----BEGIN PGP PUBLIC KEY BLOCK-----"

// armoredKey matches a complete block. The library reads only the first block of a text, and does not
// require its last line.
var armoredKey = regexp.MustCompile(`(?s)` + armor + `.*?-----END PGP PUBLIC KEY BLOCK-----`)

var errPrivateKey = errors.New("contains a private key, which must stay secret")

// publicKeys returns the OpenPGP keys of a file as one block in ASCII armor, and nothing else of the
// file. Its errors continue a sentence that names the file.
func publicKeys(content []byte) (string, error) {
	keys, err := readKeys(content)
	if err != nil {
		return "", err
	}
	var text strings.Builder
	w, err := pgparmor.Encode(&text, openpgp.PublicKeyType, nil)
	if err != nil {
		return "", err
	}
	for _, key := range keys {
		if key.PrivateKey != nil {
			return "", errPrivateKey
		}
		if err := key.Serialize(w); err != nil {
			return "", fmt.Errorf("is damaged (%w)", err)
		}
	}
	err = w.Close()
	return text.String() + "\n", err
}

// readKeys reads at least one key, in ASCII armor or in binary form.
func readKeys(content []byte) (keys openpgp.EntityList, err error) {
	text := texts.Decode(content)
	blocks := armoredKey.FindAllString(text, -1)
	switch {
	case strings.Contains(text, "PRIVATE KEY"):
		return nil, errPrivateKey
	case len(blocks) != strings.Count(text, armor):
		return nil, errors.New("is incomplete")
	case len(blocks) == 0:
		if keys, err = openpgp.ReadKeyRing(bytes.NewReader(content)); err != nil || len(keys) == 0 {
			return nil, errors.New("is not an OpenPGP key")
		}
	}
	for _, block := range blocks {
		more, err := openpgp.ReadArmoredKeyRing(strings.NewReader(block))
		if err != nil || len(more) == 0 {
			return nil, errors.New("is damaged, or of an unknown type")
		}
		keys = append(keys, more...)
	}
	return keys, nil
}
