package logdriver

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/docker/go-units"
	"golang.org/x/net/http/httpguts"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/rpc/outbound"
)

// Options are the options of a driver. The methods ignore wrong values, which Check refuses.
type Options map[string]string

// Has reports whether the user has set the option.
func (o Options) Has(name string) bool { return o[name] != "" }

// Bool returns the value of a switch.
func (o Options) Bool(name string, usual bool) bool {
	if set, err := strconv.ParseBool(o[name]); err == nil {
		return set
	}
	return usual
}

// Int returns the value of a number.
func (o Options) Int(name string, usual int) int {
	if n, err := strconv.Atoi(o[name]); err == nil {
		return n
	}
	return usual
}

// Duration returns the value of a duration.
func (o Options) Duration(name string, usual time.Duration) time.Duration {
	if d, err := time.ParseDuration(o[name]); err == nil && d > 0 {
		return d
	}
	return usual
}

// Pairs returns the value of a list such as a=1,b=2.
func (o Options) Pairs(name string) map[string]string {
	all := map[string]string{}
	for pair := range strings.SplitSeq(o[name], ",") {
		if key, value, ok := strings.Cut(pair, "="); ok {
			all[strings.TrimSpace(key)] = strings.TrimSpace(value)
		}
	}
	return all
}

// Size returns the value of a size, in bytes.
func (o Options) Size(name string, usual int) int {
	if size, err := units.RAMInBytes(o[name]); err == nil {
		return int(size)
	}
	return usual
}

// Headers returns the value of a list of HTTP headers such as a=1,b=2. The values can be
// percent-encoded, as in OTEL_EXPORTER_OTLP_HEADERS. A value that is not encoded stays as it is.
func (o Options) Headers(name string) (http.Header, error) {
	all := http.Header{}
	for key, value := range o.Pairs(name) {
		if decoded, ok := decodeHeader(value); ok {
			value = decoded
		}
		if !httpguts.ValidHeaderFieldName(key) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, errors.New("must be a list of HTTP headers such as Authorization=Bearer%20TOKEN, without line breaks")
		}
		all.Set(key, value)
	}
	return all, nil
}

// decodeHeader decodes a percent-encoded value of a header. It reports false if the value cannot be
// encoded text, such as 100%, a%0Ab or a%ffb: version 0.3.0 sent each percent sign as it was.
func decodeHeader(value string) (string, bool) {
	decoded, err := url.PathUnescape(value)
	return decoded, err == nil && utf8.ValidString(decoded) && httpguts.ValidHeaderFieldValue(decoded)
}

// Address is the address of a receiver.
type Address struct {
	Scheme string // such as tcp or unix
	Host   string // HOST:PORT, or the path of a socket on the node
}

// Local reports whether the address is a socket on the node.
func (a Address) Local() bool { return a.Scheme == "unix" || a.Scheme == "unixgram" }

// String returns the address as users write it.
func (a Address) String() string { return a.Scheme + "://" + a.Host }

// Address returns the value of an address. The port `port` is for addresses without one. The result is
// empty if the option is not set.
func (o Options) Address(name, port string) (Address, error) {
	text := o[name]
	if text == "" {
		return Address{}, nil
	}
	if !strings.Contains(text, "://") {
		text = "tcp://" + text // as Docker reads fluentd-address
	}
	u, err := url.Parse(text)
	if err != nil {
		return Address{}, err
	}
	a := Address{Scheme: u.Scheme, Host: u.Host}
	if a.Local() {
		a.Host = u.Path
	} else if port != "" && u.Port() == "" {
		a.Host = net.JoinHostPort(u.Hostname(), port)
	}
	return a, nil
}

// address checks an address with one of the schemes.
func address(schemes ...string) func(string) error {
	example := schemes[0] + "://logs.example.com:5140"
	return func(text string) error {
		a, err := Options{"": text}.Address("", "")
		u, _ := url.Parse(text)
		switch {
		case err != nil || !slices.Contains(schemes, a.Scheme):
			return fmt.Errorf("must be an address such as %s; it can begin with %s", example, strings.Join(schemes, "://, ")+"://")
		case a.Local() && !path.IsAbs(a.Host):
			return fmt.Errorf("must contain the path of a socket on the node, such as %s:///run/logs.sock", a.Scheme)
		case !a.Local() && (a.Host == "" || u != nil && strings.Trim(u.Path, "/") != "" && strings.Contains(text, "://")):
			return fmt.Errorf("must consist of a host and a port, such as %s", example)
		}
		return nil
	}
}

func checkURL(text string) error {
	u, err := url.Parse(text)
	if outbound.BrokenLogin(text) { // errors would show a part of the password as the host
		return errors.New("is ambiguous: " + outbound.EscapeLogin)
	}
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return errors.New("must be an address such as https://logs.example.com:3100")
	}
	if _, err := strconv.ParseUint(cmp.Or(u.Port(), "80"), 10, 16); err != nil {
		return errors.New("must have a port of at most 65535")
	}
	return nil
}

// checkOrigin checks a URL without path.
func checkOrigin(text string) error {
	if u, err := url.Parse(text); checkURL(text) != nil || err != nil || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.Fragment != "" {
		return errors.New("must be an address without path, such as https://splunk.example.com:8088")
	}
	return nil
}

func checkBool(text string) error {
	if _, err := strconv.ParseBool(text); err != nil {
		return errors.New("must be true or false")
	}
	return nil
}

func checkDuration(text string) error {
	if d, err := time.ParseDuration(text); err != nil || d < 0 {
		return errors.New("must be a duration such as 500ms or 10s")
	}
	return nil
}

func checkSize(text string) error {
	if _, err := units.RAMInBytes(text); err != nil {
		return errors.New("must be a size such as 4m")
	}
	return nil
}

func checkLineSize(text string) error {
	if size := (Options{"": text}).Size("", 0); size < 1<<9 || size > 1<<20 {
		return errors.New("must be a size from 512 to 1m, such as 60k")
	}
	return nil
}

func checkPath(text string) error {
	if !path.IsAbs(text) {
		return errors.New("must be the absolute path of a file on the node")
	}
	return nil
}

func checkPattern(text string) error {
	if _, err := inputlimit.Regexp(text); err != nil {
		return fmt.Errorf("is not a regular expression: %w", err)
	}
	return nil
}

func checkPairs(text string) error {
	for pair := range strings.SplitSeq(text, ",") {
		if key, _, ok := strings.Cut(pair, "="); !ok || strings.TrimSpace(key) == "" {
			return errors.New("must be a list such as name=value,name=value")
		}
	}
	return nil
}

func checkHeaders(text string) error {
	_, err := Options{"": text}.Headers("")
	return cmp.Or(checkPairs(text), err)
}

// checkLabels checks a list of labels whose values are templates.
func checkLabels(text string) error {
	if err := checkPairs(text); err != nil {
		return err
	}
	for _, value := range (Options{"": text}).Pairs("") {
		if err := checkTemplate(value); err != nil {
			return err
		}
	}
	return nil
}

func oneOf(words ...string) func(string) error {
	return func(text string) error {
		if !slices.Contains(words, text) {
			return fmt.Errorf("must be one of: %s", strings.Join(words, ", "))
		}
		return nil
	}
}

func number(least, most int64) func(string) error {
	return func(text string) error {
		if n, err := strconv.ParseInt(text, 10, 64); err != nil || n < least || n > most {
			return fmt.Errorf("must be a number from %d to %d", least, most)
		}
		return nil
	}
}

// facilities contains the facilities of syslog, in the order of their numbers (RFC 5424, 6.2.1).
// Docker knows the names up to ftp, and local0 to local7.
var facilities = []string{
	"kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp", "", "", "", "",
	"local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
}

// Facility returns the number of a facility of syslog. Without a name, it is that of daemon.
func Facility(name string) (int, error) {
	if name == "" {
		name = "daemon"
	}
	if at := slices.Index(facilities, name); at >= 0 {
		return at, nil
	}
	if n, err := strconv.Atoi(name); err == nil && n >= 0 && n < len(facilities) {
		return n, nil
	}
	return 0, errors.New("must be a facility of syslog, such as daemon or local0")
}
