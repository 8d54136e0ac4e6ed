package machines

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/ProtonMail/go-crypto/openpgp"
	pgparmor "github.com/ProtonMail/go-crypto/openpgp/armor"
)

func armored(t *testing.T, kind string, write func(io.Writer) error) string {
	t.Helper()
	var text strings.Builder
	w, err := pgparmor.Encode(&text, kind, nil)
	if err := errors.Join(err, write(w), w.Close()); err != nil {
		t.Fatal(err)
	}
	return text.String() + "\n"
}

func TestRepositoryKeyFiles(t *testing.T) {
	key, other := newKey(t), newKey(t)
	private := func(w io.Writer) error { return key.SerializePrivateWithoutSigning(w, nil) }
	clean := armored(t, openpgp.PublicKeyType, key.Serialize)
	windows := strings.ReplaceAll(clean, "\n", "\r\n")
	wide, err := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+windows)))
	var raw bytes.Buffer
	if err := errors.Join(err, key.Serialize(&raw)); err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{
		"clean": clean, "CRLF": windows, "BOM": "\ufeff" + clean, "UTF-16": string(wide), "binary": raw.String(), "notes": "My key:\n" + clean + "password\n",
	} {
		if got, err := publicKeys([]byte(content)); got != clean || err != nil {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
	for _, c := range []struct{ content, want string }{
		{clean + armored(t, openpgp.PrivateKeyType, private), "contains a private key"},
		{armored(t, openpgp.PublicKeyType, private), "contains a private key"},
		{clean[:len(clean)/2], "is incomplete"},
		{clean[:100] + clean[200:], "is damaged"},
		{"", "is not an OpenPGP key"},
	} {
		if _, err := publicKeys([]byte(c.content)); err == nil || !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
	both, err := publicKeys([]byte(clean + armored(t, openpgp.PublicKeyType, other.Serialize)))
	if keys, _ := openpgp.ReadArmoredKeyRing(strings.NewReader(both)); len(keys) != 2 || err != nil {
		t.Errorf("of two keys, got %d, %v", len(keys), err)
	}
}
