package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"

	"golang.org/x/net/websocket"
)

// target is the server to which load sends its requests.
type target struct {
	url     *url.URL
	address string      // host and port
	tls     *tls.Config // nil if the connections are not encrypted
}

// newTarget returns the target for a URL. If the parameter `resolve` is not empty, clients connect
// to this address instead of the host in the URL. ca is the path of a file with the certificates of
// the trusted CAs, in PEM. If it is empty, the machine's CAs are trusted.
func newTarget(address, resolve, ca string) (*target, error) {
	parsed, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	encrypted := parsed.Scheme == "https" || parsed.Scheme == "wss"
	port := parsed.Port()
	if port == "" && encrypted {
		port = "443"
	}
	t := &target{url: parsed, address: net.JoinHostPort(parsed.Hostname(), cmp.Or(port, "80"))}
	if _, _, err := net.SplitHostPort(resolve); err == nil {
		t.address = resolve
	} else if resolve != "" {
		t.address = net.JoinHostPort(resolve, cmp.Or(port, "80"))
	}
	if !encrypted {
		return t, nil
	}
	t.tls = &tls.Config{ServerName: parsed.Hostname()}
	if ca != "" {
		text, err := os.ReadFile(ca)
		if err != nil {
			return nil, err
		}
		t.tls.RootCAs = x509.NewCertPool()
		if !t.tls.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("%s contains no certificate", ca)
		}
	}
	return t, nil
}

// client sends requests to a target, one after the other, on one connection at a time.
type client interface {
	// ask returns the name of the server that has answered.
	ask(ctx context.Context) (string, error)
	// hangUp closes the connection, if there is one.
	hangUp()
	// connections returns how many connections the client has opened, and the local address of the
	// last one. The address identifies the connection in the kernel.
	connections() (dialled int, last string)
}

type dialer struct {
	*target
	dialled int
	last    string
}

func (d *dialer) connections() (int, string) { return d.dialled, d.last }

func (d *dialer) dial(ctx context.Context) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", d.address)
	if err != nil {
		d.last = ""
		return nil, err
	}
	d.dialled++
	d.last = conn.LocalAddr().String()
	return conn, nil
}

// secure encrypts a connection, if the URL of the target says so.
func (d *dialer) secure(ctx context.Context, conn net.Conn) (net.Conn, error) {
	if d.tls == nil {
		return conn, nil
	}
	encrypted := tls.Client(conn, d.tls)
	if err := encrypted.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, fmt.Errorf("TLS handshake: %w", err)
	}
	return encrypted, nil
}

func (d *dialer) dialSecure(ctx context.Context) (net.Conn, error) {
	conn, err := d.dial(ctx)
	if err != nil {
		return nil, err
	}
	return d.secure(ctx, conn)
}

// plainClient sends requests with HTTP/1.1. It writes HTTP itself and does not use Go's HTTP
// client. When a kept-alive connection breaks, Go's client silently repeats the request, so load
// would not notice a lost request.
type plainClient struct {
	dialer
	request *http.Request
	conn    net.Conn // nil between connections
	reader  *bufio.Reader
}

func (c *plainClient) ask(ctx context.Context) (string, error) {
	if c.conn == nil {
		conn, err := c.dialSecure(ctx)
		if err != nil {
			return "", err
		}
		c.conn, c.reader = conn, bufio.NewReader(conn)
	}
	deadline, _ := ctx.Deadline()
	if err := c.conn.SetDeadline(deadline); err != nil {
		return "", err
	}
	if err := withNewBody(ctx, c.request).Write(c.conn); err != nil {
		return "", fmt.Errorf("send the request: %w", err)
	}
	response, err := http.ReadResponse(c.reader, c.request)
	if err != nil {
		return "", fmt.Errorf("read the answer: %w", err)
	}
	who, err := readAnswer(response)
	if response.Close {
		c.hangUp()
	}
	return who, err
}

func readAnswer(response *http.Response) (string, error) {
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return "", fmt.Errorf("read the answer: %w", err)
	}
	if response.StatusCode != http.StatusOK {
		return "", errors.New(response.Status)
	}
	body, _, _ = bytes.Cut(body, []byte{0}) // see site.transfer
	return whoAnswered(body)
}

// withNewBody returns a copy of a request, whose body nobody has read yet.
func withNewBody(ctx context.Context, r *http.Request) *http.Request {
	r = r.WithContext(ctx)
	if r.GetBody != nil {
		r.Body, _ = r.GetBody() // the body is in memory
	}
	return r
}

func (c *plainClient) hangUp() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// http2Client sends requests with HTTP/2. Go's client repeats a request only if the server has
// certainly not processed it: because the server has refused the stream, or because it has
// announced the end of the connection at the same moment (RFC 9113, section 8.7). Browsers do the
// same.
type http2Client struct {
	dialer
	request   *http.Request
	transport *http.Transport
}

func newHTTP2Client(to *target, request *http.Request) *http2Client {
	c := &http2Client{dialer: dialer{target: to}, request: request}
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	c.transport = &http.Transport{
		Protocols:       protocols,
		TLSClientConfig: to.tls.Clone(),
		DialContext:     func(ctx context.Context, _, _ string) (net.Conn, error) { return c.dial(ctx) },
	}
	return c
}

func (c *http2Client) ask(ctx context.Context) (string, error) {
	response, err := c.transport.RoundTrip(withNewBody(ctx, c.request))
	if err != nil {
		return "", err
	}
	if response.ProtoMajor != 2 {
		response.Body.Close()
		return "", fmt.Errorf("the server has answered with %s", response.Proto)
	}
	return readAnswer(response)
}

func (c *http2Client) hangUp() { c.transport.CloseIdleConnections() }

// socketClient sends messages on a WebSocket, and checks that each message returns.
type socketClient struct {
	dialer
	config *websocket.Config
	conn   *websocket.Conn // nil between connections
	sent   int
}

func newSocketClient(to *target) (*socketClient, error) {
	origin := url.URL{Scheme: "http", Host: to.url.Host}
	config, err := websocket.NewConfig(to.url.String(), origin.String())
	return &socketClient{dialer: dialer{target: to}, config: config}, err
}

func (c *socketClient) ask(ctx context.Context) (string, error) {
	deadline, _ := ctx.Deadline()
	if c.conn == nil {
		conn, err := c.dialSecure(ctx)
		if err != nil {
			return "", err
		}
		if err := conn.SetDeadline(deadline); err != nil {
			return "", errors.Join(err, conn.Close())
		}
		if c.conn, err = websocket.NewClient(c.config, conn); err != nil {
			c.conn = nil
			return "", fmt.Errorf("open the WebSocket: %w", errors.Join(err, conn.Close()))
		}
	}
	if err := c.conn.SetDeadline(deadline); err != nil {
		return "", err
	}
	c.sent++
	text := strconv.Itoa(c.sent)
	if err := websocket.Message.Send(c.conn, text); err != nil {
		return "", fmt.Errorf("send a message: %w", err)
	}
	var answer echoed
	if err := websocket.JSON.Receive(c.conn, &answer); err != nil {
		return "", fmt.Errorf("receive the message: %w", err)
	}
	if answer.Text != text {
		return "", errors.New("received another message than the one that was sent")
	}
	if answer.Last {
		c.hangUp()
	}
	return answer.Server, nil
}

func (c *socketClient) hangUp() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}
