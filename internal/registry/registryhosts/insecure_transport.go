package registryhosts

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
)

// plainOrTLS sends requests to an insecure registry. It tries plain HTTP first, and uses TLS if the
// registry does not accept plain HTTP. Docker tries TLS first. plainOrTLS does not, because some
// servers without TLS react to a TLS handshake in an unusual way.
type plainOrTLS struct {
	next http.RoundTripper
	host string
	tls  atomic.Bool // the registry needs TLS
}

// RoundTrip implements http.RoundTripper.
func (p *plainOrTLS) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Host != p.host || request.URL.Scheme != "http" {
		return p.next.RoundTrip(request)
	}
	secure := request.Clone(request.Context())
	secure.URL.Scheme = "https"
	if p.tls.Load() {
		return p.next.RoundTrip(secure)
	}
	response, err := p.next.RoundTrip(request)
	if request.Body != nil || !p.mayNeedTLS(response, err) { // the body has been sent
		return response, err
	}
	secureResponse, secureErr := p.next.RoundTrip(secure)
	if secureErr == nil {
		p.tls.Store(true)
	}
	if noTLS := (tls.RecordHeaderError{}); errors.As(secureErr, &noTLS) || err != nil && secureErr != nil {
		return response, err
	}
	if response != nil {
		_ = response.Body.Close()
	}
	return secureResponse, secureErr
}

// mayNeedTLS reports whether a request over plain HTTP may have failed because the server needs
// TLS. Such a server answers with status 400, or closes the connection.
func (p *plainOrTLS) mayNeedTLS(response *http.Response, err error) bool {
	if err == nil {
		return response.StatusCode == http.StatusBadRequest
	}
	if op, is := errors.AsType[*net.OpError](err); is && op.Op == "dial" {
		_, port, _ := net.SplitHostPort(p.host)
		return port == "" && !op.Timeout() // the registry may use only port 443
	}
	timeout, is := errors.AsType[net.Error](err)
	return !is || !timeout.Timeout()
}
