package logforward

import (
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestLoggedAnswerHasNoSecret(t *testing.T) {
	r := record{Driver: warrenv1.LogDriver_LOG_DRIVER_LOKI, Options: map[string]string{"loki-url": "http://u:SEKtok@loki/push?k=SEKkey"}}
	got := answerOf(answerError{answer: "Cannot POST ?k=SEKkey auth Basic dTpTRUt0b2s= u:SEKtok"}, r).Value.String()
	if want := "Cannot POST ?k=… auth Basic … u:…"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
