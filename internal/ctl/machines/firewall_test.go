package machines

import "testing"

func TestFirewallAllowsPort(t *testing.T) {
	for rule, want := range map[string]bool{
		"all": true, "7420": true, "7420/tcp": true, "80,7000-8000/tcp": true,
		"7420/udp": false, "742/tcp": false, "7421-8000/tcp": false, "": false,
	} {
		if got := parseFirewall("firewall ufw\nopen 22/tcp\nopen " + rule).allows("7420/tcp"); got != want {
			t.Errorf("rule %q: got %v", rule, got)
		}
	}
}

func FuzzParseFirewall(f *testing.F) {
	f.Add("firewall ufw\nopen 80,7000-8000/tcp\n")
	f.Fuzz(func(t *testing.T, text string) { parseFirewall(text).blocked(wishes, &Machine{}, true) })
}
