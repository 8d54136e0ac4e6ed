package logdriver

import (
	"testing"

	"github.com/cuemby/warren/internal/rpc/outbound"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestSecretInHeaderArrivesUnchanged(t *testing.T) {
	filled := Options{"otlp-headers": `Authorization=Bearer%20{{secret "token"}},a=b`}.
		Fill(func(Placeholder) string { return "\ufeffSEK%41,b\r\n" })
	headers, err := filled.Headers("otlp-headers")
	if err != nil || headers.Get("Authorization") != "Bearer SEK%41,b" || headers.Get("A") != "b" {
		t.Errorf("got %v, %v", headers, err)
	}
	if got := outbound.Mask("wrong token SEK%41,b", Secrets(warrenv1.LogDriver_LOG_DRIVER_OTLP, filled)); got != "wrong token …" {
		t.Errorf("the masked answer is %q", got)
	}
}

func TestHeadersThatAreNotEncodedArriveUnchanged(t *testing.T) {
	for value, want := range map[string]string{
		"a%20b": "a b", "%C3%A4": "ä", "100%": "100%", "a%0Ab": "a%0Ab", "a%ffb": "a%ffb", `5%{{secret "token"}}`: "5%a%,b",
	} {
		filled := Options{"otlp-headers": "X-Key=" + value}.Fill(func(Placeholder) string { return "a%,b" })
		if headers, err := filled.Headers("otlp-headers"); err != nil || headers.Get("X-Key") != want {
			t.Errorf("%s: got %v, %v, want %q", value, headers, err, want)
		}
	}
}
