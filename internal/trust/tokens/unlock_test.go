package tokens_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/trust/tokens"
)

func TestUnlockKeyRoundTrip(t *testing.T) {
	k := tokens.NewUnlockKey()
	for _, text := range []string{k.Text(), " " + k.Text() + "\n", strings.ToUpper(k.Text())} {
		got, err := tokens.ParseUnlockKey(text)
		if err != nil || !got.Equal(k) {
			t.Errorf("%v", err)
		}
	}
	if tokens.NewUnlockKey().Equal(k) {
		t.Error("drew the same key twice")
	}
	if again, err := tokens.UnlockKeyOf(k.Secret()); err != nil || !again.Equal(k) {
		t.Errorf("from its secret: %v", err)
	}
}

func TestUnlockKeyTypingErrorDetected(t *testing.T) {
	text := tokens.NewUnlockKey().Text()
	for i := range text {
		for _, wrong := range []string{text[:i], text[:i] + "8" + text[i+1:], text[:i] + text[i+1:]} {
			_, err := tokens.ParseUnlockKey(wrong)
			if !errors.Is(err, tokens.ErrNoUnlockKey) {
				t.Fatalf("%d: %v", i, err)
			}
			if len(wrong) > 20 && strings.Contains(err.Error(), wrong[len(wrong)-20:]) {
				t.Errorf("repeats the key: %v", err)
			}
		}
	}
}

func TestPrintedUnlockKeyHidesSecret(t *testing.T) {
	k := tokens.NewUnlockKey()
	secret := k.Text()[len("WRNKEY-1-"):]
	for _, format := range []string{"%v", "%s", "%+v", "%#v"} {
		if said := fmt.Sprintf(format, k); strings.Contains(said, secret) || !strings.Contains(said, "WRNKEY-1-…") {
			t.Errorf("%s shows %s", format, said)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(tokens.NewUnlockKey().Text())
	f.Add("WRNKEY-1-")
	f.Fuzz(func(t *testing.T, text string) {
		k, err := tokens.ParseUnlockKey(text)
		if err != nil {
			return
		}
		if again, err := tokens.ParseUnlockKey(k.Text()); err != nil || !again.Equal(k) {
			t.Errorf("%v", err)
		}
	})
}
