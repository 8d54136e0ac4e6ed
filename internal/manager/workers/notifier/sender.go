package notifier

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc/outbound"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// sendTimeout limits one request, or one e-mail.
	sendTimeout = 30 * time.Second
	// maxAnswer limits how much of a receiver's answer is read, in bytes.
	maxAnswer = 4096
	// maxQuote limits how much of the answer an error contains, in bytes.
	maxQuote = 200
	// maxSummary is PagerDuty's limit for the summary of an event.
	maxSummary = 1024
	// maxRedirects limits how many redirects a request follows.
	maxRedirects = 10
)

// newClient returns a client that follows only redirects that repeat the message. After others, such as
// 302, the request would be a GET without it, and the answer to that would look like a success.
func newClient(spec *warrenv1.ClusterSpec) *http.Client {
	return &http.Client{
		Transport: outbound.Transport{CAs: spec.GetTrustedCas},
		CheckRedirect: func(next *http.Request, before []*http.Request) error {
			if next.Method != http.MethodPost || len(before) > maxRedirects {
				return http.ErrUseLastResponse
			}
			return nil
		},
	}
}

// pagerDuty is the address of PagerDuty's Events API v2. Tests replace it.
var pagerDuty = "https://events.pagerduty.com/v2/enqueue"

// Sender sends messages to receivers.
type Sender struct {
	// Secret returns one version of a secret's value.
	Secret func(s state.Snapshot, id string, version uint64) ([]byte, error)
}

// Test sends a test message.
func (s *Sender) Test(ctx context.Context, snapshot state.Snapshot, to *warrenv1.AlertReceiver) error {
	m := newMessage(snapshot, nil)
	m.Alerts = []item{{
		Key: "test", Status: test, Object: "cluster", Name: m.Cluster, Problem: "this is a test message", Since: time.Now(),
		incident: "test-" + rand.Text(),
	}}
	if to.GetKind() == warrenv1.AlertKind_ALERT_KIND_PAGERDUTY { // the incident must not stay open
		end := m.Alerts[0]
		end.Status = solved
		m.Alerts = append(m.Alerts, end)
	}
	_, err := s.send(ctx, snapshot, to, m)
	return err
}

// Send sends one message about the alerts, or one about each alert to PagerDuty. It returns the alerts
// that the receiver has accepted: if there is an error, some of them may be missing.
func (s *Sender) Send(ctx context.Context, snapshot state.Snapshot, to *warrenv1.AlertReceiver, alerts []*warrenv1.Alert) ([]*warrenv1.Alert, error) {
	accepted, err := s.send(ctx, snapshot, to, newMessage(snapshot, alerts))
	return alerts[:accepted], err
}

// send returns how many alerts the receiver has accepted.
func (s *Sender) send(ctx context.Context, snapshot state.Snapshot, to *warrenv1.AlertReceiver, m message) (accepted int, err error) {
	secret := ""
	if to.GetSecret() != "" {
		id := specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, to.GetSecret())
		value, err := s.Secret(snapshot, id, specs.CurrentVersion(snapshot.Secret(id)).GetNumber())
		if err != nil {
			return 0, fmt.Errorf("read the secret %s: %w", to.GetSecret(), err)
		}
		secret = strings.TrimSpace(string(value))
	}
	spec := snapshot.Cluster().GetSpec()
	client := newClient(spec)
	switch to.GetKind() {
	case warrenv1.AlertKind_ALERT_KIND_SLACK:
		err = post(ctx, client, secret, secret, slack(m))
	case warrenv1.AlertKind_ALERT_KIND_TEAMS:
		err = post(ctx, client, secret, secret, teams(m))
	case warrenv1.AlertKind_ALERT_KIND_NTFY:
		err = ntfy(ctx, client, secret, m)
	case warrenv1.AlertKind_ALERT_KIND_PAGERDUTY:
		// PagerDuty accepts a limited number of events a minute, and refuses the rest.
		for i, alert := range m.Alerts {
			if err := post(ctx, client, pagerDuty, secret, pagerDutyEvent(secret, m.Cluster, alert)); err != nil {
				return i, err
			}
		}
	case warrenv1.AlertKind_ALERT_KIND_EMAIL:
		var done bool
		if done, err = email(ctx, to.GetEmail(), secret, spec.GetTrustedCas(), m); done {
			return len(m.Alerts), err
		}
	default:
		err = post(ctx, client, secret, secret, m)
	}
	if err != nil {
		return 0, err
	}
	return len(m.Alerts), nil
}

// slack returns the body for an incoming webhook
// (https://docs.slack.dev/messaging/sending-messages-using-incoming-webhooks). Three characters must be
// escaped, so that no text becomes a link or a mention.
func slack(m message) any {
	escape := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
	return map[string]any{"text": escape.Replace(m.title() + "\n" + m.text()), "mrkdwn": false}
}

// teams returns the body for a workflow that posts adaptive cards. A TextRun, unlike a TextBlock, shows
// its text as it is (https://adaptivecards.io/explorer/TextRun.html).
func teams(m message) any {
	line := func(text, weight string) any {
		return map[string]any{"type": "RichTextBlock", "inlines": []any{map[string]any{"type": "TextRun", "text": text, "weight": weight}}}
	}
	body := []any{line(m.title(), "Bolder")}
	for text := range strings.Lines(m.text()) {
		body = append(body, line(strings.TrimSpace(text), "Default"))
	}
	return map[string]any{"type": "message", "attachments": []any{map[string]any{
		"contentType": "application/vnd.microsoft.card.adaptive",
		"content":     map[string]any{"$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "type": "AdaptiveCard", "version": "1.4", "body": body},
	}}}
}

// ntfy publishes to the topic of a URL. JSON goes to the server's root
// (https://docs.ntfy.sh/publish/#publish-as-json).
func ntfy(ctx context.Context, client *http.Client, topic string, m message) error {
	u, err := url.Parse(topic)
	if err != nil {
		return errors.New("the URL of the topic is wrong: it must look like https://ntfy.sh/TOPIC")
	}
	whole := path.Clean(u.Path) // without a slash at the end
	name := path.Base(whole)
	u.Path = path.Dir(whole)
	priority := 3 // the default
	if m.count(problem) > 0 {
		priority = 4 // high
	}
	body := map[string]any{"topic": name, "title": m.title(), "message": m.text(), "priority": priority}
	return post(ctx, client, u.String(), topic, body)
}

// pagerDutyEvent returns an event for PagerDuty
// (https://developer.pagerduty.com/docs/events-api-v2/trigger-events).
func pagerDutyEvent(key, cluster string, alert item) any {
	action, severity := "trigger", "error"
	switch alert.Status {
	case solved:
		action = "resolve"
	case test:
		severity = "info"
	}
	summary := texts.Shorten("["+cluster+"] "+alert.Problem, maxSummary)
	return map[string]any{
		"routing_key": key, "event_action": action, "dedup_key": alert.incident,
		"payload": map[string]any{"summary": summary, "source": alert.Name, "severity": severity, "custom_details": alert},
	}
}

// post sends JSON. Viewers see its errors, so they contain no part of `secret`, which is the receiver's
// URL or key.
func post(ctx context.Context, client *http.Client, to, secret string, body any) error {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	encoded, err := json.Marshal(body)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to, bytes.NewReader(encoded))
	if err != nil || req.URL.Host == "" {
		return errors.New("the URL in the secret is wrong: it must begin with https:// or http://")
	}
	req.Header.Set("Content-Type", "application/json")
	res, err := client.Do(req)
	if outer := (*url.Error)(nil); errors.As(err, &outer) {
		err = outer.Err
	}
	server := req.URL.Host
	if outbound.AmbiguousURL(to) {
		server = "the server"
		// Other errors contain the host or the port.
		if _, untrusted := errors.AsType[x509.UnknownAuthorityError](err); err != nil && !untrusted {
			err = errors.New("failed, and the cause could reveal a password: " + outbound.EscapeLogin)
		}
	}
	if err != nil {
		return fmt.Errorf("connect to %s: %w", server, err)
	}
	secrets := outbound.SecretsIn(secret)
	status := outbound.Mask(res.Status, secrets)
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode < http.StatusMultipleChoices {
		return nil
	}
	if res.StatusCode < http.StatusBadRequest {
		return fmt.Errorf("%s answered %s: use the URL to which it redirects", server, status)
	}
	answer, _ := io.ReadAll(io.LimitReader(res.Body, maxAnswer)) // what has arrived is enough
	text := strings.TrimSpace(texts.Clean(outbound.Mask(string(answer), secrets), false))
	remedy := ""
	switch res.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusGone:
		remedy = ": if the URL or its login has changed, replace it with `warrenctl secret update`"
	}
	return fmt.Errorf("%s answered %s%s%s", server, status, texts.WithPrefix(": ", texts.Shorten(text, maxQuote)), remedy)
}
