package drbd

import (
	"maps"
	"testing"

	"github.com/cuemby/warren/internal/model/mirror"
)

const procDRBD = `version: 8.4.11 (api:1/proto:86-101)
srcversion: B536C32A3EADA868561EFD9 
 0: cs:Unconfigured
 1: cs:StandAlone ro:Secondary/Unknown ds:Consistent/DUnknown   r-----
    ns:0 nr:0 dw:0 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:d oos:4096

147000: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----
    ns:8 nr:0 dw:4 dr:8 al:1 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:2048
	[=>..................] sync'ed: 12.0% (2048/4096)K
	finish: 0:00:01 speed: 1,024 (1,024) K/sec
147001: cs:WFConnection ro:Primary/Unknown ds:Failed/Outdated C s-----
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:1 ep:1 wo:f oos:8
147002: cs:VerifyS ro:Primary/Secondary ds:UpToDate/UpToDate C r-----
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:4
147003: cs:WFReportParams ro:Primary/Unknown ds:UpToDate/DUnknown C r-----
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:1 pe:0 ua:0 ap:3 ep:1 wo:f oos:0
`

func TestParseStates(t *testing.T) {
	want := map[int]State{
		0:      {Disk: mirror.Diskless},
		1:      {Disk: mirror.Consistent, NoFlushes: true, OutOfSyncBytes: 4 << 20},
		147000: {Disk: mirror.UpToDate, PeerDisk: mirror.Inconsistent, Link: mirror.Connected, Primary: true, Activity: Sending, OutOfSyncBytes: 2 << 20},
		147001: {Disk: mirror.Diskless, Link: mirror.Connecting, Primary: true, Frozen: true, OutOfSyncBytes: 8 << 10},
		147002: {Disk: mirror.UpToDate, PeerDisk: mirror.UpToDate, Link: mirror.Connected, Primary: true, Activity: Comparing, OutOfSyncBytes: 4 << 10},
		147003: {Disk: mirror.UpToDate, Link: mirror.Connecting, Primary: true, Stalled: true},
	}
	if got, err := parseStates(procDRBD); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
	for minor, state := range want {
		if resyncs := minor == 147000; (state.ResyncBytes() == 2<<20) != resyncs || !resyncs && state.ResyncBytes() != 0 {
			t.Errorf("device %d has %d bytes left to copy", minor, state.ResyncBytes())
		}
	}
}

// A device must never look as if it did not exist.
func FuzzParseStates(f *testing.F) {
	f.Add(procDRBD)
	f.Add("1: cs:Connected ro:Primary/Secondary ds:New/UpToDate C r-----\n")
	f.Fuzz(func(t *testing.T, text string) {
		states, _ := parseStates(text)
		for minor, state := range states {
			if state.Disk == mirror.Unknown || state.OutOfSyncBytes < 0 {
				t.Errorf("device %d: got %+v", minor, state)
			}
		}
	})
}
