package notifier

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	netmail "net/mail"
	"net/netip"
	"net/textproto"
	"os"
	"strings"

	"github.com/wneessen/go-mail"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/rpc/outbound"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxSMTPBytes limits what an SMTP server sends during one session. The library has no limit.
const maxSMTPBytes = 1 << 20

// email sends the message over SMTP, separately to each address, so that a wrong address does not affect
// the others. `done` is true if the message must not be repeated: the server has accepted it for some
// addresses, and has refused the others permanently.
func email(ctx context.Context, to *warrenv1.AlertEmail, password string, cas []string, m message) (done bool, err error) {
	addresses, err := netmail.ParseAddressList(to.GetTo())
	if err != nil {
		return false, fmt.Errorf("the addresses %q: %w", to.GetTo(), err)
	}
	var mails []*mail.Msg
	seen := map[string]bool{}
	for _, address := range addresses {
		if seen[address.Address] {
			continue
		}
		seen[address.Address] = true
		msg := mail.NewMsg()
		if err := errors.Join(msg.From(to.GetFrom()), msg.To(address.String())); err != nil {
			return false, err
		}
		msg.Subject(m.title())
		msg.SetBodyString(mail.TypeTextPlain, m.title()+"\n\n"+m.text()+"\n")
		mails = append(mails, msg)
	}
	err = submit(ctx, to, password, cas, mails)
	delivered, refused := 0, 0
	for _, msg := range mails {
		if failure, ok := errors.AsType[*mail.SendError](msg.SendError()); msg.IsDelivered() {
			delivered++
		} else if ok && failure.ErrorCode() >= 500 {
			refused++
		}
	}
	if delivered == len(mails) {
		return true, nil // some servers accept the message and then refuse to end the session properly
	}
	return delivered > 0 && delivered+refused == len(mails), err
}

// tlsMode returns how the connection is encrypted. Unspecified means STARTTLS if the server offers it.
func tlsMode(to *warrenv1.AlertEmail, port string) warrenv1.SmtpTls {
	switch {
	case to.GetTls() != warrenv1.SmtpTls_SMTP_TLS_UNSPECIFIED:
		return to.GetTls()
	case port == "465", port == "2465": // RFC 8314, and the same for networks that block the low ports
		return warrenv1.SmtpTls_SMTP_TLS_IMPLICIT
	case to.GetUser() != "":
		return warrenv1.SmtpTls_SMTP_TLS_STARTTLS
	}
	return warrenv1.SmtpTls_SMTP_TLS_UNSPECIFIED
}

// submit sends mails in one SMTP session. A password is sent only over TLS, to a verified server.
func submit(ctx context.Context, to *warrenv1.AlertEmail, password string, cas []string, mails []*mail.Msg) error {
	host, port, err := net.SplitHostPort(to.GetServer())
	if err != nil {
		return fmt.Errorf("the SMTP server %q is not HOST:PORT, such as smtp.example.com:587", to.GetServer())
	}
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	plain, err := new(net.Dialer).DialContext(ctx, "tcp", to.GetServer())
	if err != nil {
		return outbound.Explain(err)
	}
	context.AfterFunc(ctx, func() { _ = plain.Close() }) // the library leaves it open after some errors
	limited := &limitedConn{Conn: plain, limited: inputlimit.Reader(plain, "the answer of the SMTP server", maxSMTPBytes)}
	conn, mode := net.Conn(limited), tlsMode(to, port)
	config := outbound.Trust(&tls.Config{ServerName: host, MinVersion: tls.VersionTLS12}, cas)
	options := []mail.Option{
		mail.WithTimeout(sendTimeout), mail.WithTLSConfig(config), mail.WithHELO(cmp.Or(heloName(to.GetHelo()), helo(plain))),
		mail.WithDialContextFunc(func(context.Context, string, string) (net.Conn, error) { return conn, nil }),
	}
	login := mail.WithSMTPAuth(mail.SMTPAuthAutoDiscover)
	switch mode {
	case warrenv1.SmtpTls_SMTP_TLS_IMPLICIT:
		conn, options = tls.Client(conn, config), append(options, mail.WithSSL())
		// The library takes this connection for unencrypted, and would not choose these methods.
		login = mail.WithOpportunisticSMTPAuth(mail.SMTPAuthPlain, mail.SMTPAuthLogin)
	case warrenv1.SmtpTls_SMTP_TLS_NONE:
		options = append(options, mail.WithTLSPolicy(mail.NoTLS))
	case warrenv1.SmtpTls_SMTP_TLS_UNSPECIFIED:
		// An attacker who could present a wrong certificate could also hide the offer of STARTTLS. So
		// mail servers verify no certificate in this case (RFC 7435), and many have self-signed ones.
		config.InsecureSkipVerify = true
		options = append(options, mail.WithTLSPolicy(mail.TLSOpportunistic))
	default:
		options = append(options, mail.WithTLSPolicy(mail.TLSMandatory))
	}
	if to.GetUser() != "" && mode != warrenv1.SmtpTls_SMTP_TLS_NONE {
		options = append(options, login, mail.WithUsername(to.GetUser()), mail.WithPassword(password))
	}
	client, err := mail.NewClient(host, options...)
	if err != nil {
		return err
	}
	session, err := client.DialToSMTPClientWithContext(ctx)
	if err != nil && !limited.answered && mode != warrenv1.SmtpTls_SMTP_TLS_IMPLICIT {
		return fmt.Errorf("%s has sent no greeting: if it expects TLS from the start, create the receiver with --smtp-tls implicit", to.GetServer())
	}
	if err == nil {
		err = client.SendWithSMTPClient(session, mails...)
		_ = client.CloseWithSMTPClient(session) // it does not affect the mails
	}
	return explainSMTP(err, password)
}

// helo returns the name with which this machine greets a server. Many servers refuse a host name without
// a domain. RFC 5321, section 4.1.4, demands the address in this case.
func helo(conn net.Conn) string {
	if name, _ := os.Hostname(); strings.Contains(name, ".") && !strings.HasPrefix(name, "localhost.") {
		return name
	}
	local, _ := netip.ParseAddrPort(conn.LocalAddr().String())
	return heloName(local.Addr().String())
}

// heloName returns a name unchanged, and an IP address in brackets (RFC 5321, section 4.1.3).
func heloName(name string) string {
	address, err := netip.ParseAddr(name)
	if err != nil {
		return name
	}
	if address = address.Unmap().WithZone(""); address.Is6() {
		return "[IPv6:" + address.String() + "]"
	}
	return "[" + address.String() + "]"
}

// explainSMTP adds a remedy to the error of an SMTP session. The library passes many answers of the server,
// and its own errors, only as text. Some answers repeat the login, so explainSMTP removes the password.
func explainSMTP(err error, password string) error {
	if err == nil {
		return nil
	}
	answer, _ := errors.AsType[*textproto.Error](err)
	refused, _ := errors.AsType[*mail.SendError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	var remedy string
	switch text := strings.ToLower(err.Error()); {
	case untrusted:
		return outbound.Explain(err)
	case notTLS:
		remedy = "the server does not begin with TLS: create the receiver with --smtp-tls starttls"
	case strings.Contains(text, "basic authentication"):
		remedy = "Microsoft 365 is ending passwords for SMTP: use a connector for your address without --smtp-user, or Teams"
	case strings.Contains(text, "must issue a starttls"):
		remedy = "create the receiver without --smtp-tls none"
	case strings.Contains(text, "does not support starttls"):
		return errors.New("the server does not support STARTTLS: turn TLS on in the server, or use a port with TLS")
	case strings.Contains(text, "support smtp auth"):
		remedy = "create the receiver without --smtp-user, or use the port 587"
	case strings.Contains(text, "helo command"), strings.Contains(text, "ehlo"):
		remedy = "create the receiver with a name that the server accepts: --smtp-helo m1.example.com"
	case strings.Contains(text, "tls: "):
		remedy = "the server must support TLS 1.2; without a login, --smtp-tls none sends unencrypted"
	case answer != nil && answer.Code == 535:
		remedy = "check the user, and replace the password with `warrenctl secret update`"
	case refused != nil && refused.ErrorCode() >= 500:
		remedy = "check the addresses in --email and --from, and whether the server needs --smtp-user"
	}
	masked := outbound.Mask(err.Error(), []string{password})
	if remedy == "" {
		return errors.New(masked)
	}
	return fmt.Errorf("%s: %s", texts.Shorten(masked, maxQuote), remedy)
}

// limitedConn limits what is read from a connection.
type limitedConn struct {
	net.Conn
	limited  io.Reader
	answered bool // the server has sent something
}

// Read implements io.Reader.
func (c *limitedConn) Read(p []byte) (int, error) {
	n, err := c.limited.Read(p)
	c.answered = c.answered || n > 0
	return n, err
}
