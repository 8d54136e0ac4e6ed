package images

import "testing"

func TestLowestExposedPort(t *testing.T) {
	for _, c := range []struct {
		exposed []string
		want    uint32
	}{
		{nil, 0},
		{[]string{"443/tcp", "80/tcp"}, 80},
		{[]string{"53/udp", "8080"}, 8080},
		{[]string{"53/udp", "0/tcp", "70000/tcp", "http/tcp", "9/sctp", "-1/tcp", ""}, 0},
		{[]string{"3000/TCP"}, 3000},
	} {
		exposed := map[string]struct{}{}
		for _, key := range c.exposed {
			exposed[key] = struct{}{}
		}
		if got := lowestExposedPort(exposed); got != c.want {
			t.Errorf("%q: got %d, want %d", c.exposed, got, c.want)
		}
	}
}
