//go:build linux

package e2e

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"sync"
	"time"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/machine"
)

const gatePort = "9101"

// s3Gate is a proxy in front of the lab's S3 server. It lets a script cause a fault at an exact point
// of a backup, a prune or a restore, however slow the host is.
type s3Gate struct {
	endpoint string
	server   http.Handler

	mu       sync.Mutex
	affected *regexp.Regexp // matches "METHOD PATH"; nil if all requests pass
	refusing bool           // otherwise the affected requests wait
	reached  bool           // an affected request has arrived
	opened   chan struct{}
}

// useS3 runs the script command "s3".
func useS3(s *story, args []string) error {
	switch {
	case len(args) > 0 && args[0] == "for":
		return startS3(s, args[1:])
	case s.s3 == nil:
	case len(args) == 2 && (args[0] == "hold" || args[0] == "refuse"):
		affected, err := regexp.Compile(args[1])
		s.s3.change(affected, args[0] == "refuse")
		return err
	case len(args) == 1 && args[0] == "release":
		s.s3.change(nil, false)
		return nil
	case len(args) == 1 && args[0] == "reached":
		return cluster.Await(s.ctx, "a request to the S3 server", s.s3.checkReached)
	}
	return errUsage
}

func startS3(s *story, names []string) error {
	machines, err := s.machines(names, 1, len(names))
	for _, m := range machines {
		err = errors.Join(err, m.WriteFile(s.ctx, "/root/s3", []byte(machine.S3Credentials), 0o600),
			m.WriteFile(s.ctx, "/root/phrase", []byte("correct horse battery staple\n"), 0o600))
	}
	if err != nil || s.s3 != nil {
		return err
	}
	if err := s.lab.StartS3(s.ctx, "../.."); err != nil {
		return err
	}
	target, err := url.Parse(machine.S3Endpoint)
	if err != nil {
		return err
	}
	listener, err := s.lab.Listen(s.ctx, gatePort)
	if err != nil {
		return err
	}
	proxy := httputil.NewSingleHostReverseProxy(target) // it keeps the header Host, which is signed
	proxy.Transport, proxy.ErrorLog = s.lab.RegistryTransport(), log.New(io.Discard, "", 0)
	endpoint := target.Scheme + "://" + target.Hostname() + ":" + gatePort
	s.s3 = &s3Gate{endpoint: endpoint, server: proxy, opened: make(chan struct{})}
	server := &http.Server{Handler: s.s3, ReadHeaderTimeout: time.Minute}
	context.AfterFunc(s.ctx, func() { server.Close(); s.s3.change(nil, false) })
	go server.Serve(listener)
	return nil
}

func (g *s3Gate) change(affected *regexp.Regexp, refusing bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.opened)
	g.affected, g.refusing, g.reached, g.opened = affected, refusing, false, make(chan struct{})
}

func (g *s3Gate) checkReached(context.Context) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.reached {
		return errors.New("none has matched")
	}
	return nil
}

func (g *s3Gate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	affected := g.affected != nil && g.affected.MatchString(r.Method+" "+r.URL.Path)
	g.reached = g.reached || affected
	refusing, opened := g.refusing, g.opened
	g.mu.Unlock()
	switch {
	case affected && refusing:
		r.Header.Del("Authorization") // so the answer is the real server's
	case affected:
		<-opened
	}
	g.server.ServeHTTP(w, r)
}
