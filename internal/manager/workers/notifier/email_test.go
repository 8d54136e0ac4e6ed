package notifier

import (
	"crypto/tls"
	"io"
	"net"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc/outbound"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mailbox is an SMTP session that accepts messages. If it has a password, clients must log in as ops.
type mailbox struct {
	password string
	messages chan<- string
	loggedIn bool
}

func (*mailbox) Reset()                               {}
func (*mailbox) Logout() error                        { return nil }
func (*mailbox) Rcpt(string, *smtp.RcptOptions) error { return nil }
func (*mailbox) AuthMechanisms() []string             { return []string{sasl.Plain} }

func (m *mailbox) Auth(string) (sasl.Server, error) {
	return sasl.NewPlainServer(func(_, user, password string) error {
		if m.loggedIn = user == "ops" && password == m.password; !m.loggedIn {
			return smtp.ErrAuthFailed
		}
		return nil
	}), nil
}

func (m *mailbox) Mail(string, *smtp.MailOptions) error {
	if m.password != "" && !m.loggedIn {
		return smtp.ErrAuthRequired
	}
	return nil
}

func (m *mailbox) Data(r io.Reader) error {
	text, err := io.ReadAll(r)
	m.messages <- string(text)
	return err
}

// TestPostfix has the cases without a login.
func TestEmailLogin(t *testing.T) {
	web := httptest.NewTLSServer(nil) // its certificate is valid for 127.0.0.1
	web.Close()
	config := &tls.Config{Certificates: web.TLS.Certificates, MinVersion: tls.VersionTLS12}
	s := statetest.New(t, statetest.Cluster(func(c *warrenv1.Cluster) {
		c.Spec.TrustedCas = []string{outbound.CA{Certificate: web.Certificate()}.PEM()}
	})).Snapshot()
	for name, c := range map[string]struct {
		required, given     string // passwords
		encrypted, implicit bool
		want                string // an error
	}{
		"without a login":         {},
		"with a login":            {required: "hidden", given: "hidden", encrypted: true},
		"with implicit TLS":       {required: "hidden", given: "hidden", implicit: true},
		"wrong password":          {required: "hidden", given: "wrong", encrypted: true, want: "replace the password"},
		"no password without TLS": {required: "hidden", given: "hidden", want: "STARTTLS"},
	} {
		t.Run(name, func(t *testing.T) {
			messages := make(chan string, 1)
			server := smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) {
				return &mailbox{password: c.required, messages: messages}, nil
			}))
			if c.encrypted {
				server.TLSConfig = config
			}
			server.AllowInsecureAuth = true
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			to := &warrenv1.AlertReceiver{Kind: warrenv1.AlertKind_ALERT_KIND_EMAIL, Email: &warrenv1.AlertEmail{
				To: "ops@example.com", From: "warren@example.com", Server: listener.Addr().String(),
			}}
			if c.implicit {
				listener, to.Email.Tls = tls.NewListener(listener, config), warrenv1.SmtpTls_SMTP_TLS_IMPLICIT
			}
			go func() { _ = server.Serve(listener) }()
			defer func() { _ = server.Close() }()
			if c.given != "" {
				to.Secret, to.Email.User = "password", "ops"
			}
			_, err = sender(c.given).Send(t.Context(), s, to, []*warrenv1.Alert{alert()})
			if c.want != "" {
				if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), c.given) {
					t.Errorf("got the error %v, want %q", err, c.want)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			head, body, _ := strings.Cut(<-messages, "\r\n\r\n")
			if !strings.Contains(head, "To: <ops@example.com>") || strings.Contains(head, "\nBcc:") || !strings.Contains(body, "Remedy: read its output") {
				t.Errorf("header:\n%s\nbody:\n%s", head, body)
			}
		})
	}
}
