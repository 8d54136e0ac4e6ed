package logdriver

import (
	"net/url"
	"regexp"
	"testing"
)

// An option that is not marked lets users of a stack choose any address.
func TestAllAddressOptionsAreReceivers(t *testing.T) {
	isAddress := regexp.MustCompile(`-(address|url|endpoint|host|proxy)$`)
	for _, d := range drivers {
		for name, o := range d.options {
			if o.receiver != isAddress.MatchString(name) {
				t.Errorf("%s: receiver is %v", name, o.receiver)
			}
		}
	}
}

// Users of a stack may replace the secret with the password.
func FuzzPasswordCannotChangeReceiver(f *testing.F) {
	for _, seed := range []string{"plain", "x@other.test/admin?", "x@other.test#", "a/b+c==", "%40", `x@other.test\`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, password string) {
		options := Options{"loki-url": `https://jo:{{secret "/run/secrets/a@b"}}@logs.test/push`}
		filled := options.Fill(func(Placeholder) string { return password })["loki-url"]
		if u, err := url.Parse(filled); err == nil && (u.Host != "logs.test" || u.Path != "/push") {
			t.Errorf("got %s", filled)
		}
	})
}

func TestFillEscapesOnlyLogin(t *testing.T) {
	options := Options{"loki-url": `https://jo:{{secret "a"}}@logs.test/{{secret "a"}}`, "splunk-token": `{{secret "a"}}`}
	filled := options.Fill(func(Placeholder) string { return "x/y%40\n" })
	if filled["loki-url"] != "https://jo:x%2Fy%40@logs.test/x/y%40" || filled["splunk-token"] != "x/y%40" {
		t.Errorf("got %v", filled)
	}
}
