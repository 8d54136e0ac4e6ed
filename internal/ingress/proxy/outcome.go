package proxy

import (
	"errors"
	"net"
	"net/http"
	"syscall"
	"time"
)

// sendAndCount is like send, and counts the outcome for the task's revision. An attempt counts even
// if another task then answers the request: after the rollout, there would be no such task.
func (x *exchange) sendAndCount(r *http.Request, e *endpoint) (*http.Response, error) {
	t := e.task
	attempt, contacts := t.counts.Begin(time.Now()), t.contacts.Load()
	response, err := x.send(r, e)
	switch {
	case err == nil:
		t.contacts.Add(1)
		attempt.End(response.StatusCode, x.client.address)
	case r.Context().Err() != nil, x.body.failure(r.Context()) != nil, isNetworkFailure(err):
	case !errors.Is(err, errNoAnswer):
		attempt.End(http.StatusBadGateway, x.client.address)
	case t.contacts.Load() == contacts: // the task's node may be lost
		attempt.EndInDoubt(http.StatusGatewayTimeout, x.client.address)
	default:
		attempt.End(http.StatusGatewayTimeout, x.client.address)
	}
	return response, err
}

// isNetworkFailure reports whether a request has not reached the task, or the task's node is gone.
func isNetworkFailure(err error) bool {
	_, unreachable := errors.AsType[dialError](err)
	return unreachable || errors.Is(err, syscall.ETIMEDOUT) || errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, net.ErrClosed)
}
