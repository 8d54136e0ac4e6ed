//go:build linux

package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
)

//go:embed compose.yaml
var composeFile []byte

// The names in compose.yaml.
const (
	stackPrefix = "shop_"
	api         = stackPrefix + "api"
	db          = stackPrefix + "db"
	etcd        = stackPrefix + "etcd"
	dbVolume    = stackPrefix + "data"
	// wholeStack stands for all services in intent.interrupts.
	wholeStack = stackPrefix + "*"
)

// The machines. Each node runs warren-ingress. Each manager's machine runs a member of etcd, and the
// database starts on the worker.
const worker = "m4"

var (
	managers = []string{"m1", "m2", "m3"}
	nodes    = append(slices.Clone(managers), worker)
)

// dataBytes is the size of /var/lib/warren on each machine. A copy of the stack must fit, and
// leave room for the backups of the original.
const dataBytes = 1536 << 20

// setUp creates the cluster and deploys the application.
func (d *drill) setUp(ctx context.Context) error {
	both, starting := errgroup.WithContext(ctx)
	both.Go(func() error { return d.createCluster(starting) })
	both.Go(func() error { return d.pushImages(starting) })
	both.Go(func() error { return d.lab.StartS3(starting, ".") })
	if err := both.Wait(); err != nil {
		return err
	}
	webhook, err := d.listenForAlerts(ctx)
	if err != nil {
		return err
	}
	for path, content := range map[string][]byte{"/root/compose.yaml": composeFile, "/root/phrase": []byte("the drill's backups")} {
		if err := os.WriteFile(d.desk.HostPath(path), content, 0o600); err != nil {
			return err
		}
	}
	err = d.ctlAll(ctx,
		[]string{"alert", "create", "ops", "--webhook", webhook},
		append([]string{"node", "update", "--ingress"}, nodes...),
		[]string{"address", "add", floatingAddress},
		[]string{"node", "update", "--label-add", "db=yes", worker})
	if err != nil {
		return err
	}
	if d.deploy(ctx, intent{}); d.application.failed {
		return errors.New("the first deploy has failed")
	}
	err = d.ctlAll(ctx,
		append([]string{"node", "update", "--label-add", "db=yes"}, managers...),
		[]string{
			"volume", "backup", dbVolume, "--schedule", "@every 2m", "--to", "/var/lib/warren/backups", "--keep", "2",
			"--passphrase-file", "phrase",
		})
	if err := errors.Join(err, d.prepareStackBackups(ctx), d.followRepository(ctx)); err != nil {
		return err
	}
	return cluster.Await(ctx, "the route", func(ctx context.Context) error {
		ca, err := d.ctl(ctx, "route", "ca")
		if err != nil {
			return err
		}
		if d.clients, err = newClients(d.recorder, d.lab, d.desk, ca); err != nil {
			return err
		}
		_, err = d.clients.readBack(ctx, etcd) // etcd has no health check, and elects its leader later
		return errors.Join(err, d.clients.probe(ctx))
	})
}

func (d *drill) ctlAll(ctx context.Context, commands ...[]string) error {
	for _, args := range commands {
		if _, err := d.ctl(ctx, args...); err != nil {
			return fmt.Errorf("warrenctl %v: %w", args, err)
		}
	}
	return nil
}

// createCluster boots the nodes, and the user's machine, from which warrenctl and the clients connect.
func (d *drill) createCluster(ctx context.Context) error {
	booted, err := d.lab.BootAll(ctx, append(slices.Clone(nodes), "desk")...)
	if err != nil {
		return err
	}
	first := booted[0]
	d.desk, booted = booted[len(nodes)], booted[:len(nodes)]
	if err := cluster.Start(ctx, d.lab.Registry(), nil, booted...); err != nil {
		return err
	}
	group, joining := errgroup.WithContext(ctx)
	for _, m := range booted {
		group.Go(func() error {
			if m != first && m.Name() != worker {
				if err := cluster.JoinManager(joining, m, first); err != nil {
					return err
				}
			}
			return cluster.StartIngress(joining, m)
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	const file = "/root/context.yaml"
	if _, err := first.Run(ctx, "warrenctl", "user", "create", "ann", "--role", "admin", "-o", file); err != nil {
		return err
	}
	content, err := os.ReadFile(first.HostPath(file))
	if err != nil {
		return err
	}
	if err := os.WriteFile(d.desk.HostPath(file), content, 0o600); err != nil {
		return err
	}
	return d.ctlAll(ctx, []string{"context", "import", "--use", file})
}

func (d *drill) pushImages(ctx context.Context) error {
	hello, err := image.Build(ctx, "1", "2")
	if err != nil {
		return err
	}
	images := map[string]v1.Image{"hello:1": hello["1"], "hello:2": hello["2"]}
	if images["postgres:15"], err = image.Postgres(ctx, "test/image/postgres.sh"); err != nil {
		return err
	}
	if images["etcd:3"], err = image.Etcd(ctx, "test/image/etcd.sh"); err != nil {
		return err
	}
	for name, content := range images {
		if err := image.Push(ctx, content, d.lab.Registry()+"/"+name, d.lab.RegistryTransport()); err != nil {
			return err
		}
	}
	return nil
}

// listenForAlerts serves the webhook in the lab's network until ctx ends, and returns its URL.
func (d *drill) listenForAlerts(ctx context.Context) (string, error) {
	const port = "9000"
	host, _, err := net.SplitHostPort(d.lab.Registry())
	if err != nil {
		return "", err
	}
	listener, err := d.lab.Listen(ctx, port)
	if err != nil {
		return "", err
	}
	server := &http.Server{Handler: http.HandlerFunc(d.receiveAlerts), ReadHeaderTimeout: time.Minute}
	context.AfterFunc(ctx, func() { server.Close() })
	go func() { _ = server.Serve(listener) }() // it ends with an error when it is closed
	return "http://" + net.JoinHostPort(host, port), nil
}
