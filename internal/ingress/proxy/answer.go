package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
)

// statusError is the failure of a request for which the client receives another status than 502.
type statusError struct {
	status int
	error
}

func (e statusError) Unwrap() error { return e.error }

// statusClosed is the status in access logs if the client closed the connection before the response.
const statusClosed = 499

// statusOf returns the status for a request that has failed.
func statusOf(err error) int {
	if e, ok := errors.AsType[statusError](err); ok {
		return e.status
	}
	if errors.Is(err, context.Canceled) {
		return statusClosed
	}
	if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
		return http.StatusGatewayTimeout
	}
	return http.StatusBadGateway
}

// failWith records why a request has failed, and answers it unless a response has begun already.
func (x *exchange) failWith(err error) {
	status := statusOf(err)
	if status >= 500 || status == http.StatusRequestTimeout {
		x.request.Problem = err.Error()
	}
	switch {
	case x.wroteHeader:
	case status == statusClosed:
		// The status is only for logs. A client that has closed only its sending side would receive it.
		x.request.Status = status
		panic(http.ErrAbortHandler)
	default:
		x.fail(status)
	}
}

// pages has the texts for users. They name nothing of the cluster.
var pages = map[int]string{
	http.StatusFound:                 "The address of this page ends with a slash.",
	http.StatusPermanentRedirect:     "This page has moved to HTTPS.",
	http.StatusUnauthorized:          "This page needs a user name and a password.",
	http.StatusForbidden:             "This page cannot be used from your address.",
	http.StatusNotFound:              "There is no page at this address.",
	http.StatusMethodNotAllowed:      "This method is not supported.",
	http.StatusRequestTimeout:        "The request did not arrive completely in time. Try again.",
	http.StatusRequestEntityTooLarge: "The request is too large.",
	http.StatusBadGateway:            "The service did not answer correctly. Try again later.",
	http.StatusServiceUnavailable:    "The service is not available at the moment. Try again later.",
	http.StatusGatewayTimeout:        "The service did not answer in time. Try again later.",
}

// fail answers with a status and a short text. All responses that no task sends come from here.
func (x *exchange) fail(status int) {
	text := pages[status]
	if text == "" {
		text = http.StatusText(status)
	}
	text = strconv.Itoa(status) + " " + text + "\n"
	x.compression.allowed = false // the text is short
	h := x.header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("Content-Length", strconv.Itoa(len(text)))
	h.Set("X-Content-Type-Options", "nosniff")
	if status != http.StatusPermanentRedirect {
		h.Set("Cache-Control", "no-store")
	}
	if status == http.StatusServiceUnavailable {
		h.Set("Retry-After", "5")
	}
	x.writeHeader(status, int64(len(text)))
	if x.request.Method != http.MethodHead {
		_, _ = io.WriteString(x, text) // fails if the client has gone, and then nobody reads it
	}
}
