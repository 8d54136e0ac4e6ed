package figures

import (
	"math"
	"testing"
	"time"
)

func FuzzDecode(f *testing.F) {
	f.Add((&Point{CPU: 300, Wait: 1 << 40}).Encode())
	f.Add([]byte{0xff, 0x01, 0x80})
	f.Fuzz(func(t *testing.T, data []byte) {
		p := Decode(data)
		if again := Decode(p.Encode()); again != p {
			t.Errorf("%v became %v", p, again)
		}
		if m := p.Message(time.Time{}); math.IsNaN(m.GetResponseP95Seconds() + m.GetCpus().GetMean()) {
			t.Errorf("the message is %v", m)
		}
	})
}

func TestStoredEncodingStaysReadable(t *testing.T) {
	want := Point{Reports: 1, CPU: 300, Requests: 7, histogram: 7}
	if got := Decode([]byte{0x85, 0x80, 0x82, 0x01, 1, 0xac, 0x02, 7, 7}); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestMeansAndPeaksOverNodesAndTime(t *testing.T) {
	p := Point{Minutes: 1, CPU: 1000, CPUPeak: 2000}
	p.Add(&Point{Minutes: 1, CPU: 1000, CPUPeak: 1000})
	p.Extend(&Point{Minutes: 1, CPU: 0, CPUPeak: 500})
	if m := p.Message(time.Time{}); m.GetCpus().GetMean() != 1 || m.GetCpus().GetPeak() != 3 || m.GetRequests() != nil {
		t.Errorf("got %v, want a mean of 1, a peak of 3, and no requests", m)
	}
}

func TestResponseTimeQuantile(t *testing.T) {
	var p Point
	for ms := range 1000 {
		p.Count(time.Duration(ms)*time.Millisecond, false)
	}
	p.Count(time.Hour, true)
	if got := p.quantile(0.95); got < 0.9 || got > 1 {
		t.Errorf("got %v s, want about 0.95", got)
	}
}
