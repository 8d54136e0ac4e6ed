package alerting

import (
	"context"
	"fmt"
	"net"
	"strconv"

	"github.com/wneessen/go-mail"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// tlsPort is the port on which SMTP connections begin with TLS (RFC 8314).
const tlsPort = 465

// email sends the message over SMTP. A password is sent only over TLS.
func email(ctx context.Context, to *warrenv1.AlertEmail, password string, m message) error {
	host, text, err := net.SplitHostPort(to.GetServer())
	port, wrong := strconv.Atoi(text)
	if err != nil || wrong != nil {
		return fmt.Errorf("the SMTP server %q is not HOST:PORT, such as smtp.example.com:587", to.GetServer())
	}
	options := []mail.Option{mail.WithPort(port), mail.WithTimeout(sendTimeout), mail.WithTLSPolicy(mail.TLSOpportunistic)}
	if port == tlsPort {
		options = append(options, mail.WithSSL())
	} else {
		options = append(options, mail.WithDialContextFunc(dialSMTP))
	}
	if to.GetUser() != "" {
		options = append(options, mail.WithTLSPolicy(mail.TLSMandatory), mail.WithSMTPAuth(mail.SMTPAuthAutoDiscover), mail.WithUsername(to.GetUser()), mail.WithPassword(password))
	}
	client, err := mail.NewClient(host, options...)
	if err != nil {
		return err
	}
	msg := mail.NewMsg()
	if err := msg.From(to.GetFrom()); err != nil {
		return err
	}
	if err := msg.To(to.GetTo()); err != nil {
		return err
	}
	msg.Subject(m.title())
	msg.SetBodyString(mail.TypeTextPlain, m.text()+"\n")
	err = client.DialAndSendWithContext(ctx, msg)
	if msg.IsDelivered() {
		return nil // some servers accept the message and then refuse to end the session properly
	}
	return err
}
