package gitsource

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/rpc/outbound"
)

const (
	headTimeout = 20 * time.Second
	// maxRefsBytes limits the list of references. It is enough for half a million of them.
	maxRefsBytes = 32 << 20
	refsPath     = "/info/refs?service=git-upload-pack"
)

// Head is the newest commit of a branch.
type Head struct{ Branch, Commit string }

// Head asks the server for the newest commit of a branch. The empty name means the default branch.
// Head starts no process, because the leader calls it every few seconds for each stack.
func (r Remote) Head(ctx context.Context, branch string) (Head, error) {
	ctx, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()
	open := r.refsOverHTTP
	if IsSSH(r.URL) {
		open = r.refsOverSSH
	}
	var head Head
	refs, err := open(ctx)
	if err == nil {
		head, err = findHead(refs, branch)
		_ = refs.Close() // it was only read
	}
	if err != nil && ctx.Err() != nil {
		return head, fmt.Errorf("the server has not answered within %v", headTimeout)
	}
	if op, is := errors.AsType[*net.OpError](err); is && op.Op != "dial" {
		err = op.Err // without the local port, so that the same problem always has the same text
	}
	return head, outbound.Explain(err)
}

func (r Remote) refsOverSSH(ctx context.Context) (io.ReadCloser, error) {
	refs, out := io.Pipe()
	go func() { _ = out.CloseWithError(r.uploadPack(ctx, "", strings.NewReader("0000"), out)) }() // 0000 asks for nothing
	return refs, nil
}

func (r Remote) refsOverHTTP(ctx context.Context) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(r.URL, "/")+refsPath, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", "git/warren") // some servers speak Git's protocol only with this prefix
	if r.Token != "" {
		req.Header.Set("Authorization", r.authorization())
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: outbound.Trust(nil, r.CAs), DisableKeepAlives: true}
	res, err := transport.RoundTrip(req) // follows no redirect, which could send the token elsewhere
	if err != nil {
		return nil, err
	}
	switch code := res.StatusCode; {
	case code == http.StatusUnauthorized, code == http.StatusForbidden, code == http.StatusNotFound:
		err = &DeniedError{"HTTP status " + strconv.Itoa(code)}
	case code/100 == 3:
		err = fmt.Errorf("the server redirects to %.200q: use that URL", strings.TrimSuffix(res.Header.Get("Location"), refsPath))
	case code != http.StatusOK:
		err = fmt.Errorf("the server answers with HTTP status %d", code)
	default:
		return res.Body, nil
	}
	return nil, errors.Join(err, res.Body.Close())
}

// authorization returns the value of the HTTP header with the token.
func (r Remote) authorization() string {
	login := r.Token
	if !strings.Contains(login, ":") {
		login = "x-access-token:" + login
	}
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(login))
}

// Proxy returns the URL of the HTTP proxy that this process uses for the repository, or "".
func (r Remote) Proxy() string {
	if u, err := url.Parse(r.URL); err == nil {
		if proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: u}); proxy != nil {
			return proxy.String()
		}
	}
	return ""
}

var (
	refLine       = regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64}) refs/heads/([^\x00\n]+)`)
	defaultBranch = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`[\x00 ]symref=HEAD:refs/heads/(\S{1,250})`)
	})
	errNotGit = errors.New("the server does not answer like a Git server: use the URL that `git clone` uses")
)

// findHead searches the list of references with which a server starts each connection: see
// "Reference Discovery" in gitprotocol-pack(5).
func findHead(refs io.Reader, branch string) (Head, error) {
	packets := bufio.NewReader(io.LimitReader(refs, maxRefsBytes))
	for previous := ""; ; {
		line, err := readPacket(packets)
		if err != nil {
			return Head{}, err
		}
		if m := defaultBranch().FindStringSubmatch(line); m != nil && CheckBranch(m[1]) == nil {
			branch = cmp.Or(branch, strings.ToValidUTF8(m[1], "?"))
		}
		switch m := refLine.FindStringSubmatch(line); {
		case m != nil && m[2] == branch:
			return Head{branch, m[1]}, nil
		case strings.HasSuffix(line, " refs/tags/"+branch+"\n"): // servers list the branches before the tags
			return Head{}, fmt.Errorf("%s is a tag, but a stack can follow only a branch: choose one with --branch", branch)
		case strings.HasPrefix(line, "ERR "):
			return Head{}, &DeniedError{brief(line[4:])}
		case line != "" || strings.HasPrefix(previous, "# service="): // over HTTP, an empty packet ends this heading
			previous = line
		case branch == "":
			return Head{}, errors.New("the repository has no default branch: push a commit, or give --branch")
		default:
			return Head{}, fmt.Errorf("the repository has no branch %s: push it, or choose another one with --branch", branch)
		}
	}
}

// readPacket returns the content of a packet. Each packet starts with its length in four hex digits.
func readPacket(r *bufio.Reader) (string, error) {
	digits, err := r.Peek(4)
	if err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	length, err := strconv.ParseUint(string(digits), 16, 16)
	if err != nil {
		return "", errNotGit
	}
	packet := make([]byte, max(length, 4))
	if _, err := io.ReadFull(r, packet); err != nil {
		return "", fmt.Errorf("read the server's branches: %w", err)
	}
	return string(packet[4:]), nil
}
