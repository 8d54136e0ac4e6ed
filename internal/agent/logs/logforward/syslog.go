package logforward

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/model/logdriver"
)

// localSyslog are the addresses of the syslog daemon on the node, as syslog(3) uses them.
var localSyslog = []logdriver.Address{{Scheme: "unixgram", Host: "/dev/log"}, {Scheme: "unix", Host: "/dev/log"}}

// Severities of syslog (RFC 5424, 6.2.1), which GELF uses, too.
const (
	severityError = 3
	severityInfo  = 6
)

func (m message) severity() int {
	if m.stderr {
		return severityError
	}
	return severityInfo
}

func openSyslog(ctx context.Context, r record) (sender, error) {
	to, err := r.Options.Address("syslog-address", "514")
	if err != nil {
		return nil, err
	}
	var secure *tls.Config
	if to.Scheme == "tcp+tls" {
		if secure, err = security(r, "syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key", r.Options.Bool("syslog-tls-skip-verify", false)); err != nil {
			return nil, err
		}
	}
	addresses := []logdriver.Address{to}
	if to.Host == "" {
		addresses = localSyslog
	}
	for _, to = range addresses {
		var conn *stream
		if conn, err = dial(ctx, to, secure); err == nil {
			packets := to.Scheme == "udp" || to.Scheme == "unixgram"
			return &plain{conn: conn, packets: packets, encode: func(m message) ([][]byte, error) {
				if len(m.text) == 0 {
					return nil, nil
				}
				text := syslogText(r, m)
				switch {
				case packets:
				case secure != nil && strings.HasPrefix(r.Options["syslog-format"], "rfc5424"):
					text = strconv.Itoa(len(text)) + " " + text // RFC 5425, 4.3
				default:
					text += "\n" // RFC 6587, 3.4.2
				}
				return [][]byte{[]byte(text)}, nil
			}}, nil
		}
	}
	return nil, err
}

// syslogText formats a message as Docker does (daemon/logger/syslog, and the formats of
// github.com/RackSec/srslog).
func syslogText(r record, m message) string {
	facility, _ := logdriver.Facility(r.Options["syslog-facility"]) // Check has refused wrong names
	priority, tag, pid := facility<<3|m.severity(), strings.ReplaceAll(r.Source.Tag, "\n", " "), os.Getpid()
	modern := func(layout string) string {
		host, app, id := syslogField(r.Source.Host, 255), syslogField(tag, 48), syslogField(tag, 32)
		return fmt.Sprintf("<%d>1 %s %s %s %d %s - %s", priority, m.at.Local().Format(layout), host, app, pid, id, m.text)
	}
	switch r.Options["syslog-format"] {
	case "rfc5424":
		return modern(time.RFC3339)
	case "rfc5424micro":
		return modern("2006-01-02T15:04:05.000000Z07:00")
	case "rfc3164":
		return fmt.Sprintf("<%d>%s %s %s[%d]: %s", priority, m.at.Local().Format(time.Stamp), r.Source.Host, tag, pid, m.text)
	}
	return fmt.Sprintf("<%d>%s %s[%d]: %s", priority, m.at.Local().Format(time.Stamp), tag, pid, m.text)
}

// syslogField returns a field of the header as RFC 5424, 6 demands it: printable ASCII without spaces, and
// of limited length.
func syslogField(text string, limit int) string {
	text = strings.Map(func(r rune) rune {
		if r < '!' || r > '~' {
			return '_'
		}
		return r
	}, strings.Join(strings.Fields(text), "_"))
	return cmp.Or(text[:min(len(text), limit)], "-")
}
