package audit

import (
	"testing"
	"time"
)

func TestAuditLimitsRecordsOfRefusedCalls(t *testing.T) {
	var c refusalLimit
	began := time.Now()
	for i := range 1000 {
		room, unwritten := c.allow(began.Add(time.Duration(i) * time.Microsecond))
		if room != (i < maxPerSecond) || unwritten != 0 {
			t.Fatalf("call %d: allowed is %v, %d skipped", i, room, unwritten)
		}
	}
	if room, unwritten := c.allow(began.Add(time.Second)); !room || unwritten != 1000-maxPerSecond {
		t.Errorf("a second later: allowed is %v, %d skipped", room, unwritten)
	}
	if room, unwritten := c.allow(began.Add(time.Second)); !room || unwritten != 0 {
		t.Errorf("after that: allowed is %v, %d skipped", room, unwritten)
	}
}
