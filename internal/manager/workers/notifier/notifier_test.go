package notifier

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// nasty is a problem whose text comes from a program.
const nasty = "service web cannot run: <!channel> **bold** & \"quotes\"\r\nBcc: all@example.com"

func alert() *warrenv1.Alert {
	return &warrenv1.Alert{
		Key: "service/1/stuck", Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, ObjectId: "1", ObjectName: "web",
		Problem: nasty, Since: timestamppb.New(statetest.Epoch),
		Remedy: "read its output", Command: "warrenctl why service web", State: warrenv1.ConditionState_CONDITION_STATE_DOWN,
	}
}

func sender(secret string) *Sender {
	return &Sender{
		Secret: func(state.Snapshot, string, uint64) ([]byte, error) { return []byte(secret + "\n"), nil },
	}
}

func TestMessagesOfAllKinds(t *testing.T) {
	var path string
	var body map[string]any
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		path, body = r.URL.Path, nil
		if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
			t.Error(err)
		}
	}))
	defer server.Close()
	defer func(before string) { pagerDuty = before }(pagerDuty)
	pagerDuty = server.URL + "/pagerduty"
	s := statetest.New(t, statetest.Cluster()).Snapshot()
	for kind, want := range map[warrenv1.AlertKind][]string{
		warrenv1.AlertKind_ALERT_KIND_WEBHOOK:   {"/hook/T1/", `"status":"problem"`, `"state":"down"`, `"remedy":"read its output"`, `"command":"warrenctl why service web"`},
		warrenv1.AlertKind_ALERT_KIND_SLACK:     {"/hook/T1/", `&lt;!channel&gt; **bold** &amp; `, "Remedy: read its output"},
		warrenv1.AlertKind_ALERT_KIND_TEAMS:     {"/hook/T1/", `"type":"TextRun"`, "<!channel> **bold**"},
		warrenv1.AlertKind_ALERT_KIND_NTFY:      {"/hook", `"topic":"T1"`, `"priority":4`},
		warrenv1.AlertKind_ALERT_KIND_PAGERDUTY: {"/pagerduty", `"event_action":"trigger"`, `"dedup_key":"`, `"routing_key":"` + server.URL},
	} {
		if _, err := sender(server.URL+"/hook/T1/").Send(t.Context(), s, &warrenv1.AlertReceiver{Kind: kind, Secret: "x"}, []*warrenv1.Alert{alert()}); err != nil {
			t.Errorf("%v: %v", kind, err)
		}
		var text strings.Builder
		encoder := json.NewEncoder(&text)
		encoder.SetEscapeHTML(false)
		if err := encoder.Encode(body); err != nil {
			t.Fatal(err)
		}
		if path != want[0] {
			t.Errorf("%v: sent to %s", kind, path)
		}
		for _, part := range want[1:] {
			if !strings.Contains(text.String(), part) {
				t.Errorf("%v: %s is missing in %s", kind, part, text.String())
			}
		}
	}
}

// A server with logins, such as an own one of ntfy, gets the user and the password from the URL.
func TestURLWithPassword(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "warren" && user != "" || password != "hidden-word" {
			http.Error(w, "wrong login", http.StatusUnauthorized)
		}
	}))
	defer server.Close()
	s := statetest.New(t, statetest.Cluster()).Snapshot()
	to := &warrenv1.AlertReceiver{Kind: warrenv1.AlertKind_ALERT_KIND_NTFY, Secret: "x"}
	at := func(login string) string { return strings.Replace(server.URL, "://", "://"+login+"@", 1) + "/ops" }
	for _, login := range []string{"warren:hidden-word", ":hidden-word"} { // ntfy accepts a token without a user
		if err := sender(at(login)).Test(t.Context(), s, to); err != nil {
			t.Errorf("%s: %v", login, err)
		}
	}
	if err := sender(at("other:hidden-word")).Test(t.Context(), s, to); err == nil || !strings.Contains(err.Error(), "wrong login") || strings.Contains(err.Error(), "hidden") {
		t.Errorf("wrong user: %v", err)
	}
}

func TestErrorsDoNotContainURL(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "no_such_hook: cannot POST "+r.URL.Path, http.StatusNotFound) // as Express does
	}))
	s := statetest.New(t, statetest.Cluster()).Snapshot()
	to := &warrenv1.AlertReceiver{Kind: warrenv1.AlertKind_ALERT_KIND_SLACK, Secret: "x"}
	err := sender(server.URL+"/T1/hidden-key").Test(t.Context(), s, to)
	if err == nil || !strings.Contains(err.Error(), "404 Not Found: no_such_hook") || strings.Contains(err.Error(), "hidden") {
		t.Errorf("refused: %v", err)
	}
	server.Close()
	err = sender(server.URL+"/T1/hidden-key").Test(t.Context(), s, to)
	if err == nil || !strings.Contains(err.Error(), "connection refused") || strings.Contains(err.Error(), "hidden") {
		t.Errorf("unreachable: %v", err)
	}
	if err = sender("no url").Test(t.Context(), s, to); err == nil || !strings.Contains(err.Error(), "must begin with https://") {
		t.Errorf("no URL: %v", err)
	}
	// The password is p@127.0.0.1:PORT/word.
	host := server.Listener.Addr().String()
	err = sender("http://user:p@"+host+"/word@hooks.example.com/x").Test(t.Context(), s, to)
	if err == nil || !strings.Contains(err.Error(), "%2F") || strings.Contains(err.Error(), "127") {
		t.Errorf("a password that looks like a host: %v", err)
	}
}

// A redirect that turns the message into a GET request loses it, even if that request succeeds.
func TestRedirects(t *testing.T) {
	received := 0
	mux := http.NewServeMux()
	mux.Handle("/moved", http.RedirectHandler("/new", http.StatusMovedPermanently))
	mux.Handle("/temporary", http.RedirectHandler("/new", http.StatusTemporaryRedirect))
	mux.HandleFunc("POST /new", func(http.ResponseWriter, *http.Request) { received++ })
	mux.HandleFunc("GET /new", func(http.ResponseWriter, *http.Request) {})
	server := httptest.NewServer(mux)
	defer server.Close()
	s := statetest.New(t, statetest.Cluster()).Snapshot()
	to := &warrenv1.AlertReceiver{Kind: warrenv1.AlertKind_ALERT_KIND_WEBHOOK, Secret: "x"}
	if err := sender(server.URL+"/moved").Test(t.Context(), s, to); err == nil || !strings.Contains(err.Error(), "301 Moved Permanently: use the URL to which") {
		t.Errorf("got the error %v", err)
	}
	if err := sender(server.URL+"/temporary").Test(t.Context(), s, to); err != nil || received != 1 {
		t.Errorf("got the error %v, and %d messages", err, received)
	}
}

// These are the limits of the receivers. In ntfy, a longer message becomes an attachment.
func TestMessagesAboutManyProblemsFit(t *testing.T) {
	var body []byte
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ = io.ReadAll(r.Body)
	}))
	defer server.Close()
	alerts := make([]*warrenv1.Alert, 1000)
	for i := range alerts {
		alerts[i] = alert()
		alerts[i].Problem += strings.Repeat("ü", 150)
	}
	s := statetest.New(t, statetest.Cluster()).Snapshot()
	for kind, limit := range map[warrenv1.AlertKind]int{
		warrenv1.AlertKind_ALERT_KIND_NTFY: 4096, warrenv1.AlertKind_ALERT_KIND_SLACK: 4096, warrenv1.AlertKind_ALERT_KIND_TEAMS: 28 << 10,
	} {
		accepted, err := sender(server.URL+"/hook").Send(t.Context(), s, &warrenv1.AlertReceiver{Kind: kind, Secret: "x"}, alerts)
		if err != nil || len(accepted) != len(alerts) || len(body) > limit || !strings.Contains(string(body), "1000 problems") || !strings.Contains(string(body), "more: `warrenctl alert problems`") {
			t.Errorf("%v: error %v, %d bytes: %s", kind, err, len(body), body)
		}
	}
}

// PagerDuty accepts some events, and refuses the others until later.
func TestPagerDutyAcceptsPart(t *testing.T) {
	const limit = 3
	calls := 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if calls++; calls > limit {
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}))
	defer server.Close()
	defer func(before string) { pagerDuty = before }(pagerDuty)
	pagerDuty = server.URL
	s := statetest.New(t, statetest.Cluster()).Snapshot()
	to := &warrenv1.AlertReceiver{Kind: warrenv1.AlertKind_ALERT_KIND_PAGERDUTY, Secret: "x"}
	accepted, err := sender("key").Send(t.Context(), s, to, []*warrenv1.Alert{alert(), alert(), alert(), alert(), alert()})
	if len(accepted) != limit || err == nil || !strings.Contains(err.Error(), "429") {
		t.Errorf("accepted %d, error %v", len(accepted), err)
	}
}

// A message waits while its receiver is away, and arrives once.
func TestMessageWaitsForReceiver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		defer func(before http.RoundTripper) { http.DefaultTransport = before }(http.DefaultTransport)
		http.DefaultTransport = roundTripper(func(*http.Request) (*http.Response, error) {
			if calls.Add(1) < 3 {
				return nil, errors.New("connection refused")
			}
			return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
		})
		secret := &warrenv1.Secret{
			Meta: &warrenv1.Meta{Id: specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, "x")}, Spec: &warrenv1.SecretSpec{Kind: warrenv1.SecretKind_SECRET_KIND_SECRET, Name: "x"},
		}
		store := statetest.New(t, secret, statetest.Cluster(func(c *warrenv1.Cluster) {
			c.Spec.Alerts = []*warrenv1.AlertReceiver{{Name: "ops", Kind: warrenv1.AlertKind_ALERT_KIND_SLACK, Secret: "x"}}
			c.Alerts = &warrenv1.AlertState{Alerts: []*warrenv1.Alert{{Key: "node/n1/down", Pending: []string{"ops"}}}}
		}), statetest.Node("n1", func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN }))
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() {
			ended <- New(Options{Store: store, Proposer: statetest.NewProposer(store), Sender: sender("https://hooks.example.com/x"), Logger: slog.New(slog.DiscardHandler)}).Run(ctx)
		}()
		time.Sleep(gather + time.Second)
		after := store.Snapshot().Cluster().GetAlerts()
		if calls.Load() != 1 || len(after.GetAlerts()[0].GetPending()) != 1 || !strings.Contains(after.GetDeliveries()[0].GetError(), "connection refused") {
			t.Errorf("after %d calls: %v", calls.Load(), after)
		}
		time.Sleep(time.Hour)
		after = store.Snapshot().Cluster().GetAlerts()
		if calls.Load() != 3 || len(after.GetAlerts()[0].GetPending()) != 0 || after.GetDeliveries()[0].GetError() != "" {
			t.Errorf("after an hour and %d calls: %v", calls.Load(), after)
		}
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }
