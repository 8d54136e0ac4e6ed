package logdriver

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Receiver is an address to which the agent connects to send logs, without the user name, the password
// and the query of a URL.
type Receiver struct {
	Option string // such as loki-url
	Origin string // such as https://logs.example.com:3100 or unix:///dev/log
	Path   string // the path of a URL, which can contain a token
}

// Receivers returns the addresses that a driver uses with these options, including proxies and default
// addresses, sorted by option. The options must not contain placeholders: see Options.Fill.
func Receivers(value warrenv1.LogDriver, options Options) []Receiver {
	d := find(value)
	var all []Receiver
	for _, name := range slices.Sorted(maps.Keys(d.options)) {
		text := cmp.Or(options[name], d.options[name].usual)
		if !d.options[name].receiver || text == "" {
			continue
		}
		r := Receiver{Option: name, Origin: "an invalid address", Path: text}
		if to, err := (Options{name: text}).Address(name, ""); err == nil {
			r.Origin, r.Path = to.String(), ""
			if u, err := url.Parse(text); err == nil && strings.HasPrefix(u.Scheme, "http") {
				r.Path = u.EscapedPath()
			}
		}
		all = append(all, r)
	}
	return all
}

// Origins returns the receivers of a task's logs for messages. They contain no passwords or tokens.
func Origins(log *warrenv1.LogOptions) (origins []string) {
	options := Options(log.GetOptions()).Fill(func(Placeholder) string { return "SECRET" })
	for _, r := range Receivers(log.GetDriver(), options) {
		origins = append(origins, r.Origin)
	}
	return origins
}
