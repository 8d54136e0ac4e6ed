package proxy

import (
	"net/url"
	"strings"
)

// urlHost returns the host of a Host header as it stands in a URL, without the port.
func urlHost(host string) string {
	if colon := strings.LastIndexByte(host, ':'); colon >= 0 && !strings.Contains(host[colon:], "]") {
		host = host[:colon]
	}
	return host
}

// hostName returns the host name of a Host header, in lower case, without the port and without the
// dot of a fully qualified name.
func hostName(host string) string {
	host = strings.TrimSuffix(urlHost(host), ".")
	if strings.HasPrefix(host, "[") {
		host = strings.Trim(host, "[]") // an IPv6 address
	}
	return strings.ToLower(host)
}

// keepEscapes encodes the characters that a client should have encoded in a path, such as |. With such a
// character, package url would encode the whole decoded path again, and turn %2F into a slash.
func keepEscapes(u *url.URL) {
	if !strings.Contains(u.RawPath, "%") || u.EscapedPath() == u.RawPath {
		return
	}
	var b strings.Builder
	for i := range len(u.RawPath) {
		if c := u.RawPath[i]; strings.IndexByte("/%!$&'()*+,;=:@[]", c) >= 0 {
			b.WriteByte(c)
		} else {
			b.WriteString(url.PathEscape(u.RawPath[i : i+1]))
		}
	}
	u.RawPath = b.String()
}

// cleanPath removes the segments . and .. from the path of a request, as RFC 3986 asks clients to do.
// Otherwise a task could read a path as belonging to another route, whose rules were not checked.
func cleanPath(u *url.URL) {
	if !hasDotSegment(u.Path) {
		return
	}
	var names []string
	for segment := range strings.SplitSeq(strings.ReplaceAll(u.Path[1:], `\`, "/"), "/") {
		switch dots(segment) {
		case 0:
			names = append(names, segment)
		case 2:
			names = names[:max(0, len(names)-1)]
		}
	}
	path := "/" + strings.Join(names, "/")
	if last := u.Path[strings.LastIndexAny(u.Path, `/\`)+1:]; dots(last) > 0 && path != "/" {
		path += "/"
	}
	u.Path, u.RawPath = path, ""
}

func hasDotSegment(path string) bool {
	for rest := path; ; {
		start := strings.IndexAny(rest, `/\`)
		if start < 0 {
			return false
		}
		rest = rest[start+1:]
		if rest != "" && rest[0] == '.' && dots(rest) > 0 {
			return true
		}
	}
}

// dots returns 1 if the first segment of a path is a single dot, 2 if it is two dots, and otherwise 0.
// Java servers also read "..;a=b" as two dots, and some servers treat a backslash as a slash.
func dots(path string) int {
	n := strings.IndexAny(path, `/\;`)
	if n < 0 {
		n = len(path)
	}
	if name := path[:n]; name == "." || name == ".." {
		return n
	}
	return 0
}

// mergeSlashes replaces several slashes in a row by one.
func mergeSlashes(path string) string {
	var b strings.Builder
	for i := range len(path) {
		if path[i] != '/' || i == 0 || path[i-1] != '/' {
			b.WriteByte(path[i])
		}
	}
	return b.String()
}

// stripPath removes the path of a route from the start of a URL's path. The rest keeps its
// percent-encoding.
func stripPath(u *url.URL, prefix string) {
	rest, ok := strings.CutPrefix(u.Path, prefix)
	if !ok { // only after slashes were merged
		u.Path, u.RawPath = "/"+strings.TrimLeft(strings.TrimPrefix(mergeSlashes(u.Path), prefix), "/"), ""
		return
	}
	raw := u.RawPath
	for n := 0; raw != "" && n < len(prefix); n++ {
		if raw[0] == '%' && len(raw) >= 3 {
			raw = raw[3:]
		} else {
			raw = raw[1:]
		}
	}
	if rest == "" {
		rest, raw = "/", ""
	}
	if len(raw) >= 3 && strings.EqualFold(raw[:3], "%2F") { // a path must begin with a real slash
		raw = "/" + raw[3:]
	}
	u.Path, u.RawPath = rest, raw
}
