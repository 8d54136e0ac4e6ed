package specs

import "testing"

func TestParseEABKey(t *testing.T) {
	for text, want := range map[string]string{
		"-_-_AAE":      "-_-_AAE",
		"+/+/AAE=\r\n": "-_-_AAE",
		"":             "",
		"==":           "",
		"kid: abc":     "",
		"A":            "",
	} {
		if got, err := ParseEABKey(text); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
}
