package authority

import (
	"bytes"
	"errors"
	"testing"
)

func testSecret(b byte) []byte { return bytes.Repeat([]byte{b}, secretBytes) }

func TestUnsealNeedsSameSecretAndPurpose(t *testing.T) {
	text := []byte("what nobody may read")
	sealed, err := Seal(testSecret(1), "a", text)
	if err != nil {
		t.Fatal(err)
	}
	again, err := Seal(testSecret(1), "a", text)
	if err != nil || bytes.Equal(sealed, again) || bytes.Contains(sealed, text) {
		t.Errorf("two results are equal, or contain the text: %v", err)
	}
	if got, err := Unseal(testSecret(1), "a", sealed); err != nil || !bytes.Equal(got, text) {
		t.Errorf("opened %q, %v", got, err)
	}
	if _, err := Unseal(testSecret(2), "a", sealed); !errors.Is(err, ErrUnseal) {
		t.Errorf("another secret: %v", err)
	}
	if _, err := Unseal(testSecret(1), "b", sealed); !errors.Is(err, ErrUnseal) {
		t.Errorf("another purpose: %v", err)
	}
	for i := range sealed {
		altered := bytes.Clone(sealed)
		altered[i] ^= 1
		if _, err := Unseal(testSecret(1), "a", altered); !errors.Is(err, ErrUnseal) {
			t.Errorf("changed at byte %d: %v", i, err)
		}
		if _, err := Unseal(testSecret(1), "a", sealed[:i]); !errors.Is(err, ErrUnseal) {
			t.Errorf("cut at byte %d: %v", i, err)
		}
	}
}

func TestSealRefusesSecretOfWrongLength(t *testing.T) {
	if _, err := Seal(nil, "a", nil); err == nil {
		t.Error("sealed with nothing")
	}
	if _, err := Unseal(testSecret(1)[1:], "a", nil); err == nil || errors.Is(err, ErrUnseal) {
		t.Errorf("got %v", err)
	}
}
