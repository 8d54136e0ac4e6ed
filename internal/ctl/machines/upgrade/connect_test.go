package upgrade

import "testing"

func TestReportedNamesForSSHArePlain(t *testing.T) {
	for _, c := range []struct {
		pattern, hostname, address string
		refused                    bool
	}{
		{"root@{hostname}", "m1.example.com", "$(reboot)", false},
		{"root@{address}", "`reboot`", "2001:db8::1", false},
		{"root@{hostname}", "`reboot`", "192.0.2.1", true},
		{"{hostname}", "-oProxyCommand=reboot", "192.0.2.1", true},
		{"{hostname}", "admin@other", "192.0.2.1", true},
		{"root@{address}", "m1", "a b", true},
	} {
		if err := checkReported(c.pattern, c.hostname, c.address); (err != nil) != c.refused {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
