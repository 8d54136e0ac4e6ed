//go:build linux

package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/cuemby/warren/test/cluster"
)

// followRepository makes the stack "pages" follow a repository on the user's machine. Its service has no
// tasks, because the drill checks only how commits become deploys.
func (d *drill) followRepository(ctx context.Context) error {
	if _, err := cluster.StartGit(ctx, d.desk); err != nil {
		return err
	}
	compose := "services: {app: {image: " + d.lab.Registry() + "/hello:1, environment: [WARREN_COMMIT], deploy: {replicas: 0}}}"
	if _, err := d.desk.Run(ctx, "sh", "-ec", `echo "$0" >shop/compose.yaml; push Start`, compose); err != nil {
		return err
	}
	return d.ctlAll(ctx, []string{"cluster", "update", "--trusted-ca", "/srv/ca.pem"},
		[]string{"stack", "follow", "pages", "https://desk:8443/shop.git", "--token-file", "/srv/token", "--yes"})
}

// pushCommit checks that a new commit gets exactly one deploy, without any command.
func pushCommit(ctx context.Context, d *drill, _ step) error {
	commit, err := d.desk.Run(ctx, "push", "Change")
	if err != nil {
		return err
	}
	d.expect("a pushed commit is deployed once", cluster.Await(ctx, "the commit's deploy", func(ctx context.Context) error {
		deploys, err := d.ctl(ctx, "stack", "history", "pages", "-o", "json")
		if count := strings.Count(deploys, `"`+strings.TrimSpace(commit)+`"`); err == nil && count != 1 {
			err = fmt.Errorf("it has %d deploys", count)
		}
		return err
	}))
	return nil
}
