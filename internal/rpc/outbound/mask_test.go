package outbound

import "testing"

func TestMask(t *testing.T) {
	for _, c := range []struct{ secret, answer, want string }{
		{
			"http://u:SEKpass@example.com/SEKpath?t=SEKquery",
			"Cannot POST /SEKpath?t=SEKquery auth Basic dTpTRUtwYXNz u:SEKpass", "Cannot POST /…?t=… auth Basic … u:…",
		},
		{"SEKwrong", `535 "bad: AUTH PLAIN AHUAU0VLd3Jvbmc="`, `535 "bad: AUTH PLAIN …"`},
		{"http://token@example.com", "no user token", "no user …"},
		{"on", "wrong password on", "wrong password …"},
		{`a"b<c d`, `a\"b\u003cc d, a%22b%3Cc+d, a&#34;b&lt;c d`, "…, …, …"},
		{"", "not found", "not found"},
	} {
		if got := Mask(c.answer, SecretsIn(c.secret)); got != c.want {
			t.Errorf("%s in %q: got %q, want %q", c.secret, c.answer, got, c.want)
		}
	}
}
