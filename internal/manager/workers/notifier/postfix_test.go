package notifier

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// startPostfix starts Debian's Postfix with one listener on loopback for each list of options. It returns
// their addresses, and the folder that test/image/postfix.sh describes.
func startPostfix(t *testing.T, options ...string) (servers []string, dir string) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	module, err := exec.CommandContext(t.Context(), "go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatal(err)
	}
	script := filepath.Join(filepath.Dir(string(module)), "test", "image", "postfix.sh")
	if output, err := exec.CommandContext(t.Context(), script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, output)
	}
	var lines strings.Builder
	var reserved []net.Listener
	for _, o := range options {
		free, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		reserved = append(reserved, free)
		servers = append(servers, fmt.Sprint("localhost:", free.Addr().(*net.TCPAddr).Port))
		fmt.Fprintf(&lines, "%s inet n - y - - smtpd %s\n", free.Addr(), o)
	}
	for _, free := range reserved {
		free.Close()
	}
	dir = t.TempDir()
	server := exec.CommandContext(t.Context(), script, "--run", dir, lines.String())
	server.Stderr = t.Output()
	output, err := server.StdoutPipe()
	if err == nil {
		err = server.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _ = server.Wait(); t.Failed() {
			log, _ := os.ReadFile(filepath.Join(dir, "mail", "log"))
			t.Logf("%s", log)
		}
	})
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if lines.Text() == "ready" {
			return servers, dir
		}
	}
	t.Fatal("Postfix has ended")
	return nil, ""
}

// awaitMail waits until the mailbox of a user contains a text.
func awaitMail(t *testing.T, dir, user, want string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		text, _ := os.ReadFile(filepath.Join(dir, "mail", user))
		if strings.Contains(string(text), want) {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%q is missing in the mailbox of %s:\n%s", want, user, text)
		}
	}
}

func TestPostfix(t *testing.T) {
	const (
		starttls = warrenv1.SmtpTls_SMTP_TLS_STARTTLS
		implicit = warrenv1.SmtpTls_SMTP_TLS_IMPLICIT
	)
	servers, dir := startPostfix(t, "",
		"-o smtpd_helo_required=yes -o smtpd_helo_restrictions=reject_invalid_helo_hostname,reject_non_fqdn_helo_hostname",
		"-o smtpd_tls_wrappermode=yes", "-o smtpd_tls_security_level=encrypt")
	stock, fullName, wrapped, onlyTLS := servers[0], servers[1], servers[2], servers[3]
	selfSigned, err := os.ReadFile(filepath.Join(dir, "certificate.pem"))
	if err != nil {
		t.Fatal(err)
	}
	send := func(ctx context.Context, to *warrenv1.AlertEmail, cas ...string) ([]*warrenv1.Alert, error) {
		s := statetest.New(t, statetest.Cluster(func(c *warrenv1.Cluster) { c.Spec.TrustedCas = cas })).Snapshot()
		to.From = "nobody@localhost"
		return sender("").Send(ctx, s, &warrenv1.AlertReceiver{Kind: warrenv1.AlertKind_ALERT_KIND_EMAIL, Email: to}, []*warrenv1.Alert{alert()})
	}
	for name, c := range map[string]struct {
		to      *warrenv1.AlertEmail
		trusted bool
		want    string // an error
	}{
		"stock":                  {to: &warrenv1.AlertEmail{Server: stock}},
		"encrypted by default":   {to: &warrenv1.AlertEmail{Server: onlyTLS}},
		"unencrypted":            {to: &warrenv1.AlertEmail{Server: onlyTLS, Tls: warrenv1.SmtpTls_SMTP_TLS_NONE}, want: "without --smtp-tls none"},
		"verified":               {to: &warrenv1.AlertEmail{Server: stock, Tls: starttls}, trusted: true},
		"unknown certificate":    {to: &warrenv1.AlertEmail{Server: stock, Tls: starttls}, want: "--trusted-ca FILE"},
		"login at unknown":       {to: &warrenv1.AlertEmail{Server: stock, User: "ops"}, want: "--trusted-ca FILE"},
		"login is not offered":   {to: &warrenv1.AlertEmail{Server: stock, User: "ops"}, trusted: true, want: "without --smtp-user"},
		"default HELO":           {to: &warrenv1.AlertEmail{Server: fullName}},
		"short HELO":             {to: &warrenv1.AlertEmail{Server: fullName, Helo: "m1"}, want: "--smtp-helo"},
		"full HELO":              {to: &warrenv1.AlertEmail{Server: fullName, Helo: "m1.example.com"}},
		"implicit TLS":           {to: &warrenv1.AlertEmail{Server: wrapped, Tls: implicit}, trusted: true},
		"implicit TLS, unknown":  {to: &warrenv1.AlertEmail{Server: wrapped, Tls: implicit}, want: "--trusted-ca FILE"},
		"implicit TLS not there": {to: &warrenv1.AlertEmail{Server: stock, Tls: implicit}, want: "--smtp-tls starttls"},
	} {
		var cas []string
		if c.to.To = "daemon@localhost"; c.trusted {
			cas = []string{string(selfSigned)}
		}
		if _, err := send(t.Context(), c.to, cas...); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got the error %v, want %q", name, err, c.want)
		}
	}

	short, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := send(short, &warrenv1.AlertEmail{Server: wrapped, To: "daemon@localhost"}); !strings.Contains(fmt.Sprint(err), "--smtp-tls implicit") {
		t.Errorf("a server that waits for TLS: got the error %v", err)
	}

	accepted, err := send(t.Context(), &warrenv1.AlertEmail{Server: stock, To: `"Doe, Ann" <bin@localhost>, gone@localhost, sys@localhost`})
	if len(accepted) != 1 || !strings.Contains(fmt.Sprint(err), "gone@localhost") {
		t.Errorf("one wrong address: %d accepted, and the error %v", len(accepted), err)
	}
	awaitMail(t, dir, "bin", "Remedy: read its output")
	awaitMail(t, dir, "sys", "Remedy: read its output")

	to := &warrenv1.AlertEmail{Server: stock, From: "nobody@localhost", To: "games@localhost"}
	s := statetest.New(t, statetest.Cluster()).Snapshot()
	if err := sender("").Test(t.Context(), s, &warrenv1.AlertReceiver{Kind: warrenv1.AlertKind_ALERT_KIND_EMAIL, Email: to}); err != nil {
		t.Fatal(err)
	}
	awaitMail(t, dir, "games", "Warren can reach you")
}
