package logfilter

import (
	"bytes"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestLevelOfLine(t *testing.T) {
	for line, want := range map[string]warrenv1.LogLevel{
		"listening on port 80": info,
		"2026-12-22 14:00:00 UTC [31] ERROR:  relation \"x\" does not exist": failure,
		"2026/12/22 14:00:00 [warn] 7#7: a client request body is buffered":  warning,
		`{"level":"debug","msg":"cache"}`:                                    debug,
		`{"level":50,"time":1797938002,"msg":"no database"}`:                 failure,
		`{"level":30,"msg":"the error page was requested"}`:                  info,
		"I1222 14:00:00.000000       1 server.go:1] error count reset":       info,
		"E1222 14:00:00.000000       1 server.go:1] cannot listen":           failure,
		"level=warning msg=\"disk almost full\"":                             warning,
		"12 terrors, errorless":                                              info,
		strings.Repeat("x ", 200) + "error":                                  info,
		"INFO done, error count 0":                                           info,
		"ERROR cannot set level=debug":                                       failure,
		"error count is 0 level=info":                                        info,
		`msg="ERROR or level=error" level=info`:                              info,
		"error: battery level=low":                                           failure,
		"2026-12-22 14:00:00.669380 E | rafthttp: failed to dial":            failure,
		"2026-12-22 14:00:00.669380 W | etcdserver: error is late":           warning,
		"<3>no database":                                                                   failure,
		"<6>error count reset":                                                             info,
		"Traceback (most recent call last):":                                               failure,
		"GET /api?level=error 200":                                                         info,
		"GET /error 200":                                                                   info,
		"tests that fail: 0":                                                               info,
		"[31] LOG:  statement: select error from t":                                        info,
		"cannot open the log: error 2":                                                     failure,
		"\x1b[31mERROR\x1b[0m no database":                                                 failure,
		"\x1b[36mlevel\x1b[0m=warn\r":                                                      warning,
		"fail: Microsoft.AspNetCore.Server.Kestrel[13]":                                    failure,
		"14:00:00 \x1b[41m\x1b[30mfail\x1b[39m\x1b[22m\x1b[49m: Shop[0]":                   failure,
		"dbug: Shop[0] error page found":                                                   debug,
		"[14:00:00 WRN] error rate rises":                                                  warning,
		"ERRO[0000] no database":                                                           failure,
		"ERROR:root:no database":                                                           failure,
		`{"level":"info","error":null}`:                                                    info,
		`{"msg":"done","error":null}`:                                                      info,
		`{"error":"timeout"}`:                                                              failure,
		`{"error": "x", "user": {"level": "debug"}, "severity": "WARNING"}`:                warning,
		`{"msg":"got {\"level\":\"error\"}","level":"info"}`:                               info,
		`{"a":"` + strings.Repeat("x", 20_000) + `","level":"error"}`:                      failure,
		`{"level":400,"level_name":"ERROR"}`:                                               failure,
		`{"LogLevel":"Information","Message":"error"}`:                                     info,
		`{"t":{"$date":"2026-12-22T14:00:00Z"},"s":"E",  "c":"STORAGE"}`:                   failure,
		`{"t":{"$date":"2026-12-22T14:00:00Z"},"s":"I",  "msg":"Error receiving request"}`: info,
		`{"s":"D2","c":"QUERY"}`:                                                           debug,
		`{"s":"Error page","level":"debug"}`:                                               debug,
		"":                                                                                 info,
	} {
		if got := levelOf(appendVisible(nil, []byte(line))); got != want {
			t.Errorf("%q: got %v, want %v", line, got, want)
		}
	}
}

func TestFilter(t *testing.T) {
	for _, c := range []struct {
		selection *warrenv1.LogSelection
		line      string
		want      bool
	}{
		{nil, "x", true},
		{&warrenv1.LogSelection{Grep: "^ERROR no database$"}, "\x1b[1;31mERROR\x1b[0m no database\r", true},
		{&warrenv1.LogSelection{Grep: "31m"}, "\x1b[31mERROR", false},
		{&warrenv1.LogSelection{Grep: "^50 % done$"}, "\x1b]0;title\a50 %\rdone\x1b(B", true},
		{&warrenv1.LogSelection{Level: failure}, "\x1b[31mERROR\x1b[0m", true},
		{&warrenv1.LogSelection{Grep: "data.*e"}, "no database", true},
		{&warrenv1.LogSelection{Grep: "Data"}, "no database", false},
		{&warrenv1.LogSelection{Grep: "(?i)Data"}, "no database", true},
		{&warrenv1.LogSelection{Level: warrenv1.LogLevel_LOG_LEVEL_WARNING}, "ERROR no database", true},
		{&warrenv1.LogSelection{Level: warrenv1.LogLevel_LOG_LEVEL_WARNING}, "ready", false},
		{&warrenv1.LogSelection{Grep: "ready", Level: warrenv1.LogLevel_LOG_LEVEL_ERROR}, "ready", false},
	} {
		f, err := New(c.selection)
		if err != nil {
			t.Fatal(err)
		}
		if got := f.Match([]byte(c.line)); got != c.want {
			t.Errorf("%v: %q: got %v", c.selection, c.line, got)
		}
	}
	if _, err := New(&warrenv1.LogSelection{Grep: "("}); err == nil || !strings.Contains(err.Error(), `"("`) {
		t.Errorf("a wrong pattern: %v", err)
	}
}

func FuzzFilterSeesWhatTerminalsShow(f *testing.F) {
	for _, seed := range []string{"\x1b[31mERROR\x1b[0m x\r", "\x1b[", "a\x1b]0;b\ac", `{"s":"`, `level="\`, "E1222 "} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		if level := levelOf(line); level < debug || level > failure {
			t.Errorf("got the level %v", level)
		}
		if bytes.ContainsFunc(line, func(r rune) bool { return r > '~' || r < ' ' && r != escape && r != '\r' }) {
			return // filters keep other control characters
		}
		if got, want := string(appendVisible(nil, line)), texts.Clean(string(line), false); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func BenchmarkFilter(b *testing.B) {
	for kind, line := range map[string]string{
		"text":     "2026-12-22 14:00:00.123 [main] shop.Orders: order 1234 of customer 77 was paid and shipped in 12 ms",
		"coloured": "2026-12-22 14:00:00.123 \x1b[32mINFO\x1b[0m shop.Orders: order 1234 of customer 77 was paid in \x1b[1m12 ms\x1b[0m",
		"json":     `{"time":"2026-12-22T14:00:00.123Z","msg":"order was paid","order":1234,"customer":77,"level":"info"}`,
	} {
		for flag, selection := range map[string]*warrenv1.LogSelection{"grep": {Grep: "order 17[0-9]"}, "level": {Level: warrenv1.LogLevel_LOG_LEVEL_ERROR}} {
			b.Run(flag+"/"+kind, func(b *testing.B) {
				f, err := New(selection)
				if err != nil {
					b.Fatal(err)
				}
				for text := []byte(line); b.Loop(); {
					f.Match(text)
				}
			})
		}
	}
}
