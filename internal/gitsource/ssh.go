package gitsource

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"unicode"

	"golang.org/x/crypto/ssh"

	"github.com/cuemby/warren/internal/texts"
)

// hostKeyTypes has the order of OpenSSH, so that users see the fingerprint that `ssh` shows them.
var hostKeyTypes = []string{
	ssh.KeyAlgoED25519, ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521, ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256,
}

// portInPath matches a port in Git's short form of a URL, where it is the start of the path instead.
var portInPath = regexp.MustCompile(`^\d{2,5}/`)

// PublicKey returns the public key for an Ed25519 seed, as a line of the file authorized_keys.
func PublicKey(seed []byte, comment string) string {
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(signer(seed).PublicKey()))) + " " + comment
}

func signer(seed []byte) ssh.Signer {
	s, _ := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed)) // fails only for unknown types of keys
	return s
}

// uploadPack runs git-upload-pack on an SSH server. `protocol` is the value of GIT_PROTOCOL, or "".
func (r Remote) uploadPack(ctx context.Context, protocol string, in io.Reader, out io.Writer) error {
	address, err := Parse(r.URL)
	if err != nil {
		return err
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address.HostPort)
	if port := portInPath.FindString(address.Path); err != nil && port != "" {
		return fmt.Errorf("%s; for the port %s, write the URL as ssh://USER@HOST:PORT/PATH", err.Error(), strings.TrimSuffix(port, "/"))
	} else if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	session, err := r.logIn(conn, address)
	if err != nil {
		return err
	}
	if protocol != "" {
		_ = session.Setenv("GIT_PROTOCOL", protocol) // a server that refuses this uses version 0
	}
	var complaint firstBytes
	session.Stdin, session.Stdout, session.Stderr = in, out, &complaint
	// git-shell accepts only this form of quoting.
	err = session.Run("git-upload-pack '" + strings.ReplaceAll(address.Path, "'", `'\''`) + "'")
	if _, failed := errors.AsType[*ssh.ExitError](err); failed {
		return &DeniedError{cmp.Or(brief(string(complaint)), "git-upload-pack has failed")}
	}
	return err
}

func (r Remote) logIn(conn net.Conn, address Address) (*ssh.Session, error) {
	c, channels, requests, err := ssh.NewClientConn(conn, address.HostPort, &ssh.ClientConfig{
		User: address.User, Auth: []ssh.AuthMethod{ssh.PublicKeys(signer(r.Seed))}, HostKeyAlgorithms: hostKeyTypes,
		HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
			if fingerprint := ssh.FingerprintSHA256(key); fingerprint != r.HostKey {
				return &HostKeyError{key.Type(), fingerprint}
			}
			return nil
		},
	})
	switch changed, is := errors.AsType[*HostKeyError](err); {
	case is:
		return nil, changed
	case err != nil && strings.Contains(err.Error(), "unable to authenticate"): // the library has no type for it
		return nil, &DeniedError{"unknown deploy key"}
	case err != nil:
		return nil, err
	}
	return ssh.NewClient(c, channels, requests).NewSession()
}

// firstBytes is a writer that keeps only the start of what a server or a process prints.
type firstBytes []byte

func (b *firstBytes) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), 4096-len(*b))]...)
	return len(p), nil
}

// brief makes a text from a server or a commit safe to store and to print.
func brief(text string) string {
	line := strings.Join(strings.Fields(strings.ToValidUTF8(text, "?")), " ")
	line = strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Bidi_Control, r) { // it could reverse the rest of a message
			return -1
		}
		return r
	}, texts.Clean(line, false))
	return texts.Shorten(line, 300)
}
