package logforward

import (
	"errors"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestLossIsReportedUntilItStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &feed{Forwarder: &Forwarder{Options: Options{Logger: slog.New(slog.DiscardHandler)}}}
		reports := make(chan string, 10)
		f.Report(func(_, problem string) { reports <- problem })
		start := time.Now()
		f.leaveOut(1, errors.New("400"))
		time.Sleep(time.Minute)
		f.leaveOut(1, errors.New("413"))
		if first, second := <-reports, <-reports; first == "" || second != "" || time.Since(start) != time.Minute+lossTime {
			t.Errorf("got the reports %q and %q after %v", first, second, time.Since(start))
		}
	})
}

func TestRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for header, want := range map[string]time.Duration{
			"": 0, "-1": 0, "30": 30 * time.Second, "99999999999999999999": longestRetryAfter,
			time.Now().Add(time.Minute).UTC().Format(http.TimeFormat): time.Minute,
		} {
			if got := retryAfter(header); got != want {
				t.Errorf("%q: got %v, want %v", header, got, want)
			}
		}
	})
}

func FuzzOTLPAnswer(f *testing.F) {
	f.Add([]byte("\x0a\x0b\x08\x02\x12\x07too old"))
	f.Fuzz(func(t *testing.T, answer []byte) {
		if partial, ok := errors.AsType[partialError](otlpPartialSuccess(answer)); ok && partial.dropped <= 0 {
			t.Errorf("got %d dropped records", partial.dropped)
		}
	})
}
