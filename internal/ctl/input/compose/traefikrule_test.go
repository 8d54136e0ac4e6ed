package compose

import (
	"strings"
	"testing"
)

func TestTraefikRuleLimits(t *testing.T) {
	for rule, want := range map[string]string{
		strings.Repeat("(", 1000):                                      "too many nested parentheses",
		strings.Repeat("!", 1000):                                      "too many nested parentheses",
		strings.Repeat("(Host(`a`)||Host(`b`))&&", 99) + "Host(`a`)":   "",
		strings.Repeat("(Path(`/a`)||Method(`b`))&&", 9) + "Host(`a`)": "more than 256 alternatives",
		"Host(`a`": "not closed", "Host(`a`) Host(`b`)": "not expected", "": "must consist of", "Host(`a`) &&": "must consist of",
	} {
		_, err := parseRule(rule)
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%.60s: the error is %v, want %q", rule, err, want)
		}
	}
}

func FuzzTraefikRule(f *testing.F) {
	f.Add("(Host(`a.test`) || HostRegexp(`{x:[a-z]+}.b.test`)) && !PathPrefix(\"/v1\")")
	f.Add("Host: a.test,b.test;PathPrefixStrip:/x;AddPrefix:/y;")
	f.Fuzz(func(t *testing.T, text string) {
		for _, parse := range []func(string) ([]requests, error){parseRule, parseFrontendRule} {
			if all, err := parse(text); err == nil && len(all) > mostAlternatives {
				t.Errorf("%q has %d alternatives", text, len(all))
			}
		}
	})
}
