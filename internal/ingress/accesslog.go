package ingress

import (
	"cmp"
	"encoding/json"
	"hash/fnv"
	"net/http"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ingress/proxy"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// accessEntry is one line of an access log. Users read these keys, so they never change.
type accessEntry struct {
	Time      string  `json:"time"`
	Client    string  `json:"client"`
	Method    string  `json:"method"`
	Host      string  `json:"host"`
	URI       string  `json:"uri"`
	Protocol  string  `json:"protocol"`
	TLS       bool    `json:"tls"`
	Status    int     `json:"status"`
	Duration  float64 `json:"duration_ms"`
	Received  int64   `json:"received_bytes"`
	Sent      int64   `json:"sent_bytes"`
	Task      string  `json:"task,omitempty"`
	Retries   int     `json:"retries,omitempty"`
	Referrer  string  `json:"referrer,omitempty"`
	UserAgent string  `json:"user_agent,omitempty"`
	RequestID string  `json:"request_id"`
	Problem   string  `json:"problem,omitempty"`
}

func accessLine(r *proxy.Request) *warrenv1.AccessLine {
	line, err := json.Marshal(accessEntry{
		Time: r.Start.UTC().Format("2006-01-02T15:04:05.000Z"), Client: r.Client, Method: r.Method, Host: r.RequestHost, URI: r.URI,
		Protocol: r.Protocol, TLS: r.TLS, Status: r.Status, Duration: float64(r.Duration.Microseconds()) / float64(time.Millisecond/time.Microsecond),
		Received: r.ReceivedBytes, Sent: r.SentBytes, Task: r.TaskID, Retries: r.Retries, Referrer: r.Referrer, UserAgent: r.UserAgent,
		RequestID: r.ID, Problem: r.Problem,
	})
	if err != nil {
		panic(err) // strings and numbers always have a form in JSON
	}
	return &warrenv1.AccessLine{ServiceId: r.ServiceID, Line: line, Outcome: outcome(r)}
}

func outcome(r *proxy.Request) *warrenv1.RequestOutcome {
	o := &warrenv1.RequestOutcome{
		Route: r.Host + r.Path, Status: uint32(r.Status), WaitMicros: uint64(cmp.Or(r.Wait, r.Duration).Microseconds()), Client: checksum(r.Client),
	}
	// With a query, the front page can be anything, such as a long poll or a slow search.
	front := strings.TrimSuffix(r.URI, "/") == r.Path && (r.Method == http.MethodGet || r.Method == http.MethodHead)
	if !front {
		path, _, _ := strings.Cut(r.URI, "?")
		o.Path = (checksum(r.Method) ^ checksum(path)) | 1
	}
	return o
}

func checksum(text string) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(text)) // never fails
	return h.Sum32()
}
