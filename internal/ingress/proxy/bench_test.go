package proxy

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"syscall"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// BenchmarkRequest sends requests through a proxy that has 10,000 other routes. The case "direct"
// measures the cost without a proxy. It runs first, because the first benchmark of a process is
// slower than the others. Compare the processor time (cpu-ns/op), which includes the client and the
// task: other programs on the machine affect it less than the duration.
func BenchmarkRequest(b *testing.B) {
	data := bytes.Repeat([]byte("some text "), 1<<20)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		size, _ := strconv.Atoi(r.URL.RawQuery)
		if r.URL.Path == "/page" { // without a length
			w.Header().Set("Content-Type", "text/html")
		} else {
			w.Header().Set("Content-Type", "image/png")
			w.Header().Set("Content-Length", r.URL.RawQuery)
		}
		_, _ = w.Write(data[:size])
	}))
	defer server.Close()

	proxy := New(Options{Observe: func(*Request) {}})
	defer proxy.Close()
	proxy.Apply(manyRoutes(10_000))
	proxy.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
		ServiceId: "shop", Routes: []*warrenv1.Route{{Host: "shop.test", Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_HTTP}},
		Groups: []*warrenv1.WebTaskGroup{webGroup(1, webTask(b, "task", server.URL))},
	}}})
	front := newFront(proxy)
	front.Start()
	defer front.Close()

	for _, c := range []struct {
		name, method, url string
		sent, received    int
	}{
		{"direct", http.MethodGet, server.URL + "/file", 0, 1000},
		{"get", http.MethodGet, front.URL + "/file", 0, 1000},
		{"get-compressed", http.MethodGet, front.URL + "/page", 0, 20_000},
		{"post", http.MethodPost, front.URL + "/file", 1000, 1000},
		{"post-compressed", http.MethodPost, front.URL + "/page", 1000, 20_000},
		{"download", http.MethodGet, front.URL + "/file", 0, 4 << 20},
		{"upload", http.MethodPost, front.URL + "/file", 4 << 20, 1000},
	} {
		b.Run(c.name, func(b *testing.B) {
			client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1000}}
			defer client.CloseIdleConnections()
			url := c.url + "?" + strconv.Itoa(c.received)
			b.ReportAllocs()
			b.SetParallelism(16)
			before := processorTime(b)
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					r, _ := http.NewRequestWithContext(b.Context(), c.method, url, bytes.NewReader(data[:c.sent]))
					r.Host = "shop.test"
					response, err := client.Do(r)
					if err != nil {
						b.Error(err)
						return
					}
					if n, err := io.Copy(io.Discard, response.Body); n != int64(c.received) || err != nil {
						b.Errorf("%d bytes, %v", n, err)
					}
					response.Body.Close()
				}
			})
			b.ReportMetric(float64(processorTime(b)-before)/float64(b.N), "cpu-ns/op")
		})
	}
}

func processorTime(b *testing.B) int64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return usage.Utime.Nano() + usage.Stime.Nano()
}

// BenchmarkApply changes one route, or the tasks of one service, among 10,000 services.
func BenchmarkApply(b *testing.B) {
	p := New(Options{})
	p.Apply(manyRoutes(10_000))
	for _, c := range []string{"route", "tasks"} {
		b.Run(c, func(b *testing.B) {
			for i := range b.N {
				web := manyRoutes(1).Services[0]
				if c == "route" {
					web.Routes[1].Path = fmt.Sprintf("/v%d", i)
				} else {
					web.Groups[0].Tasks[0].TaskId = strconv.Itoa(i)
				}
				p.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{web}})
			}
		})
	}
}
