package proxy

import (
	"time"
)

// Request describes a request that has ended, for access logs and metrics.
type Request struct {
	ID                     string // the task received it as X-Request-Id
	ServiceID, ServiceName string // empty if no route matched
	Host                   string // of the route, such as *.example.com
	Path                   string // of the route, such as /v1, or empty for all paths
	RequestHost            string // the host that the client has asked for, in lower case
	TaskID                 string // of the last task that received the request, or empty
	Client                 string // the address of the client
	Method, URI, Protocol  string
	Referrer, UserAgent    string
	// Status is 499 if the client closed the connection before the answer began.
	Status        int
	ReceivedBytes int64 // the body of the request
	SentBytes     int64 // the body of the response, without the data of upgraded connections
	Start         time.Time
	Duration      time.Duration
	Wait          time.Duration // until the response began; 0 if it never did
	Retries       int
	TLS           bool
	// Stream is set if the request became a WebSocket or another upgraded connection, or if the
	// response was a stream of events. The client then decides how long the request takes.
	Stream bool
	// Problem is the reason why a task did not answer the request, or not completely. It is for
	// operators, and can contain addresses of the overlay.
	Problem string
}
