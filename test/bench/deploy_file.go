package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/machine"
)

const (
	siteCompose = `services:
  web:
    image: %s
    ports: ["8080:80"]
    volumes: ["./nginx.conf:/etc/nginx/conf.d/default.conf:ro"]
    deploy: {placement: {constraints: [node.hostname == m2]}}
`
	siteConfig = `server { listen 80; return 200 "%d"; }`
)

// measureFileChange measures for how long clients still get answers with the old ./nginx.conf of one
// replica, from the start of `stack deploy`.
func measureFileChange(ctx context.Context, b *bench) error {
	return b.withTrio(ctx, func(lab *machine.Lab) error {
		m, nginx := lab.Machine("m1"), lab.Registry()+"/nginx:1.27"
		images, err := image.Examples(ctx, "test/image/examples.sh", nil)
		if err != nil {
			return err
		}
		err = errors.Join(image.Push(ctx, images["nginx:1.27"], nginx, lab.RegistryTransport()),
			m.WriteFile(ctx, "/root/compose.yaml", fmt.Appendf(nil, siteCompose, nginx), 0o644))
		if err != nil {
			return err
		}
		var stale []time.Duration
		for version := range 1 + max(5, b.rounds) {
			if err := errors.Join(m.WriteFile(ctx, "/root/nginx.conf", fmt.Appendf(nil, siteConfig, version), 0o644), awaitIdle(ctx)); err != nil {
				return err
			}
			took, err := staleTime(ctx, lab.Machine("m3"), strconv.Itoa(version), func() error {
				_, err := m.Run(ctx, "warrenctl", "stack", "deploy", "-c", "/root/compose.yaml", "site", "--folder", "send")
				return err
			})
			if err != nil {
				return err
			}
			stale = append(stale, took)
		}
		b.row("deploy_file_ms", milliseconds(median(stale[1:])), "ms",
			fmt.Sprintf("until every request gets the new file; at worst %v", slices.Max(stale[1:]).Round(time.Millisecond)))
		return nil
	})
}

// staleTime sends requests to a machine's port 8080 during a change. It returns when the last request began
// that failed, or that got another answer than `want`.
func staleTime(ctx context.Context, m *machine.Machine, want string, change func() error) (stale time.Duration, err error) {
	client := &http.Client{Timeout: answerAtMost, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, network, addr string) (net.Conn, error) { return m.Dial(ctx, network, addr) },
	}}
	answer := func() string {
		request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.IP().String()+":8080/", nil) // the URL is valid
		response, err := client.Do(request)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body) // a part of the body is a wrong answer
		return string(body)
	}
	began, changed := time.Now(), make(chan error, 1)
	go func() { changed <- change() }()
	for ticks := time.Tick(connectEvery); len(changed) == 0; <-ticks {
		if asked := time.Since(began); answer() != want {
			stale = asked + connectEvery
		}
	}
	return stale, <-changed
}
