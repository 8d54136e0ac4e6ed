package clusterspec

import (
	"cmp"
	"fmt"
	"net"
	"net/mail"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/rpc/outbound"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// heloName matches a host name, or an address in brackets (RFC 5321, section 4.1.3).
var heloName = regexp.MustCompile(`^([A-Za-z0-9][A-Za-z0-9.-]*|\[(IPv6:)?[0-9A-Fa-f.:]+\])$`)

// CheckReceiver checks the settings of a receiver of alerts, without the value of its secret. `path` is
// the field of the request that contains the receiver.
func CheckReceiver(r *warrenv1.AlertReceiver, path string) (broken []reason.Problem) {
	add := func(field, message string) {
		broken = append(broken, reason.NewProblem("alerts", message, path, field))
	}
	email := r.GetEmail()
	if r.GetKind() != warrenv1.AlertKind_ALERT_KIND_EMAIL {
		if email != nil {
			add("email", "is only for receivers of the kind email")
		}
		return broken
	}
	if email == nil {
		add("email", "is missing: a receiver of the kind email needs an address and an SMTP server")
		return broken
	}
	host, port, err := net.SplitHostPort(email.GetServer())
	if number, wrong := strconv.ParseUint(port, 10, 16); err != nil || wrong != nil || number == 0 || host == "" {
		add("email.server", "e-mail needs the SMTP server as HOST:PORT, such as smtp.example.com:587")
	}
	const notAddress = "%q is not an e-mail address"
	if to, err := mail.ParseAddressList(email.GetTo()); err != nil || len(to) == 0 {
		add("email.to", fmt.Sprintf(notAddress, texts.Shorten(email.GetTo(), 80)))
	} else if _, err := mail.ParseAddress(email.GetFrom()); err != nil {
		add("email.from", fmt.Sprintf(notAddress, texts.Shorten(email.GetFrom(), 80)))
	}
	if email.GetUser() != "" && email.GetTls() == warrenv1.SmtpTls_SMTP_TLS_NONE {
		add("email.tls", "a password is sent only over TLS: choose starttls or implicit")
	}
	if helo := email.GetHelo(); helo != "" && !heloName.MatchString(helo) {
		add("email.helo", "must be a host name, such as m1.example.com")
	}
	return broken
}

// CheckReceiverValue returns why a value cannot be the secret of a receiver, or "". The value is empty
// for a receiver without a secret. The text never contains a part of the value.
func CheckReceiverValue(r *warrenv1.AlertReceiver, value []byte) string {
	text := strings.TrimSpace(string(value))
	switch r.GetKind() {
	case warrenv1.AlertKind_ALERT_KIND_EMAIL:
		if (r.GetEmail().GetUser() == "") != (text == "") {
			return "the login at the SMTP server needs both a user and a password"
		}
	case warrenv1.AlertKind_ALERT_KIND_PAGERDUTY:
		if text == "" {
			return "the receiver needs an integration key for PagerDuty's Events API v2"
		}
	default:
		u, err := url.Parse(text)
		if outbound.BrokenLogin(text) {
			return "the URL is ambiguous: " + outbound.EscapeLogin
		}
		if err != nil && (strings.HasPrefix(text, "https://") || strings.HasPrefix(text, "http://")) {
			return "the URL is not valid: it must be one line; in a password, write % as %25, a space as %20, and encode non-ASCII letters"
		}
		if err != nil || u.Hostname() == "" || u.Scheme != "https" && u.Scheme != "http" {
			return "the receiver needs a URL that begins with https:// or http://"
		}
		if _, err := strconv.ParseUint(cmp.Or(u.Port(), "80"), 10, 16); err != nil {
			return "the port in the URL must be at most 65535"
		}
		if r.GetKind() == warrenv1.AlertKind_ALERT_KIND_NTFY && strings.Trim(u.Path, "/") == "" {
			return "the URL has no topic: it must look like https://ntfy.sh/TOPIC"
		}
	}
	return ""
}

// Receiver returns the receiver of alerts with this name, or nil.
func Receiver(spec *warrenv1.ClusterSpec, name string) *warrenv1.AlertReceiver {
	for _, r := range spec.GetAlerts() {
		if r.GetName() == name {
			return r
		}
	}
	return nil
}

// Delivery returns the latest attempt to send a message to a receiver, or nil.
func Delivery(state *warrenv1.AlertState, receiver string) *warrenv1.AlertDelivery {
	for _, d := range state.GetDeliveries() {
		if d.GetReceiver() == receiver {
			return d
		}
	}
	return nil
}

// Waiting returns the alerts about which a receiver still has to get a message. A problem that has
// disappeared needs no message, unless it returns or counts as solved.
func Waiting(state *warrenv1.AlertState, receiver string) (waiting []*warrenv1.Alert) {
	for _, a := range state.GetAlerts() {
		if slices.Contains(a.GetPending(), receiver) && (a.GetAbsentSince() == nil || a.GetSolvedAt() != nil) {
			waiting = append(waiting, a)
		}
	}
	return waiting
}

// ReceiverEntries returns the receivers of alerts, with the state of their messages.
func ReceiverEntries(cluster *warrenv1.Cluster) (all []*warrenv1.AlertReceiverEntry) {
	for _, r := range cluster.GetSpec().GetAlerts() {
		all = append(all, &warrenv1.AlertReceiverEntry{
			Receiver: r, Delivery: Delivery(cluster.GetAlerts(), r.GetName()),
			Waiting: uint32(len(Waiting(cluster.GetAlerts(), r.GetName()))),
		})
	}
	return all
}
