package proxy

import (
	"fmt"
	"maps"
	"net/http"
	"net/textproto"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// removeAmbiguousHeaders removes the headers of a request whose names contain _ or a dot. CGI and PHP
// read X_Real_Ip and X.Real.Ip as X-Real-Ip, so clients could replace the headers that the proxy sets.
func removeAmbiguousHeaders(h http.Header) {
	maps.DeleteFunc(h, func(name string, _ []string) bool { return strings.ContainsAny(name, "_.") })
}

// removeProxyHeaders removes the headers of a request that programs trust, because they expect that a
// proxy has set them. For example, oauth2-proxy takes the path from X-Forwarded-Uri, and laminas-http
// (detectRequestUri) from X-Original-Url or X-Rewrite-Url, although its route may need a password.
//
// Load balancers pass such headers on from their clients. So a trusted proxy may only name the user.
func removeProxyHeaders(h http.Header, trusted bool) {
	for name := range h {
		if strings.HasPrefix(name, "X-Forwarded-") && (!trusted || !usualIdentity.has(name)) ||
			name == "Forwarded" || name == "X-Original-Url" || name == "X-Rewrite-Url" {
			delete(h, name)
		}
	}
}

// removeUnsafeTrailers removes the trailers of a request that could replace the headers that the proxy
// sets or checks. Some servers merge trailers into the headers.
func removeUnsafeTrailers(h http.Header) {
	removeAmbiguousHeaders(h)
	maps.DeleteFunc(h, func(name string, _ []string) bool {
		switch name {
		case "Forwarded", "X-Real-Ip", "X-Request-Id", "Via":
			return true
		}
		return strings.HasPrefix(name, "X-Forwarded-") || !httpguts.ValidTrailerHeader(name)
	})
}

// via returns the value of the header Via for a message that the proxy has received in this version of
// HTTP (RFC 9110, section 7.6.3).
func via(major, minor int) string {
	if major == 1 && minor == 1 {
		return "1.1 Warren"
	}
	return fmt.Sprintf("%d.%d Warren", major, minor)
}

// isEventStream reports whether a response consists of server-sent events.
func isEventStream(response http.Header) bool {
	return hasPrefixFold(response.Get("Content-Type"), "text/event-stream")
}

func hasPrefixFold(s, prefix string) bool {
	return len(s) >= len(prefix) && strings.EqualFold(s[:len(prefix)], prefix)
}

// isIncremental reports whether a response asks proxies not to buffer it, with "Incremental: ?1".
func isIncremental(response http.Header) bool {
	values := response["Incremental"]
	return len(values) == 1 && (values[0] == "?1" || strings.HasPrefix(values[0], "?1;"))
}

// copyEndToEnd adds headers to others, except for those that concern only a single connection (RFC 9110,
// section 7.6.1).
func copyEndToEnd(to, from http.Header) {
	named := connectionHeaders(from)
	for name, values := range from {
		switch name {
		case "Connection", "Proxy-Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization",
			"Te", "Trailer", "Transfer-Encoding", "Upgrade", "Alt-Svc":
			continue
		}
		if _, is := named[name]; is {
			continue
		}
		if existing := to[name]; existing != nil {
			values = append(slices.Clip(existing), values...)
		}
		to[name] = slices.Clip(values)
	}
}

// connectionHeaders returns the names of the headers that the header Connection lists.
func connectionHeaders(h http.Header) map[string]struct{} {
	var names map[string]struct{}
	for _, value := range h["Connection"] {
		for name := range strings.SplitSeq(value, ",") {
			if name = textproto.TrimString(name); name == "" || strings.EqualFold(name, "close") || strings.EqualFold(name, "keep-alive") {
				continue
			}
			if names == nil {
				names = map[string]struct{}{}
			}
			names[http.CanonicalHeaderKey(name)] = struct{}{}
		}
	}
	return names
}
