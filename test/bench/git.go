package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	daemons "github.com/cuemby/warren/test/cluster"
)

const (
	followedStacks = 20
	// followScript makes the stack $1 follow the URL $2. It prints the deploy key if the server lacks it.
	followScript = `warrenctl stack follow "$@" --path deploy --yes 2>log >&2 || grep -o 'ssh-ed25519 .* warren-.*' log || { cat log; exit 1; }`
	// managerTicks prints the manager's processor time. Without a new commit, no other process runs.
	managerTicks = `awk '{ print $14 + $15 + $16 + $17 }' "/proc/$(systemctl show --value -p MainPID "$1")/stat"`
)

// measureGit measures the time from a push to the start of its rollout, and what followed stacks
// without changes cost the leader. The node of the lab is the Git server.
func measureGit(ctx context.Context, b *bench, l *backupLab) error {
	hostKey, err := daemons.StartGit(ctx, l.node)
	if err != nil {
		return err
	}
	compose := "services: {web: {image: " + l.Registry() + "/hello:1, environment: [WARREN_COMMIT], deploy: {replicas: 0}}}"
	ca, err := l.shell(ctx, `echo "$1" >shop/deploy/compose.yaml; push Start >/dev/null; cat /srv/ca.pem`, compose)
	if err != nil {
		return err
	}
	onManager := func(script string, args ...string) (string, error) {
		return l.manager.Run(ctx, append([]string{"sh", "-ec", script, "sh"}, args...)...)
	}
	key, err := onManager(`echo "$1" >ca; echo first-token >token; warrenctl cluster update --trusted-ca ca >/dev/null 2>&1
		ssh-keygen -q -t ed25519 -N "" -f .ssh/id_ed25519; echo StrictHostKeyChecking=accept-new >.ssh/config; cat .ssh/id_ed25519.pub`, ca)
	if err := errors.Join(err, l.do(ctx, `allow "$1"`, key)); err != nil {
		return err
	}
	const url = "ssh://git@m2:2222/srv/shop.git"
	for i := range followedStacks {
		args := []string{fmt.Sprint("shop", i), url, "--host-key", hostKey}
		if i%2 == 1 {
			args = []string{args[0], "https://m2:8443/shop.git", "--token-file", "token"}
		}
		if key, err = onManager(followScript, args...); err == nil && key != "" {
			err = l.do(ctx, `allow "$1"`, key)
			_, again := onManager(followScript, args...)
			err = errors.Join(err, again)
		}
		if err == nil && i == 0 {
			err = measureCommits(ctx, b, l, url)
		}
		if err != nil {
			return err
		}
	}
	before, err := numberFrom(ctx, l.manager, managerTicks, daemons.ManagerUnit)
	after, errAfter := numberFrom(ctx, l.manager, "sleep 60; "+managerTicks, daemons.ManagerUnit)
	deployed, errList := numberFrom(ctx, l.manager, `warrenctl stack ls -o json | grep -c "$1"`, "GIT_STATE_DEPLOYED")
	if err := errors.Join(err, errAfter, errList); err != nil {
		return err
	}
	b.row("git_idle_cpu_percent", (after-before)/60, "%", fmt.Sprintf("of a processor, for the whole manager with %.0f followed stacks", deployed))
	return nil
}

// measureCommits compares `stack follow --now` with the floor, which is `git clone` and `stack deploy`.
func measureCommits(ctx context.Context, b *bench, l *backupLab, url string) error {
	afterPush := func(script string) timing {
		return func() (time.Duration, error) {
			commit, err := l.shell(ctx, "push Change | cut -c1-7")
			if err != nil {
				return 0, err
			}
			began := time.Now()
			_, err = l.manager.Run(ctx, "sh", "-ec", script, url, commit)
			return time.Since(began), err
		}
	}
	const deployed = `warrenctl stack history shop0 2>/dev/null | grep -q $1`
	times, err := alternate(ctx, max(5, b.rounds),
		afterPush(`rm -rf clone; git clone -q --depth 1 $0 clone; cd clone/deploy; WARREN_COMMIT=$1 warrenctl stack deploy -d floor`),
		afterPush(`warrenctl stack follow shop0 --now --detach 2>&1 | grep -q "deployed$"`))
	if err != nil {
		return err
	}
	b.row("git_now_ms", milliseconds(median(times[1])), "ms", "from a push until the deploy is stored, with --now")
	b.ratio("git_now_ratio", ratios(times[1], times[0]), "to git clone and stack deploy")
	// Each push directly follows a check, which is the worst case.
	if times, err = alternate(ctx, 3, afterPush(`for n in $(seq 300); do `+deployed+` && exit; sleep 0.2; done; exit 1`)); err != nil {
		return err
	}
	b.row("git_push_worst_ms", milliseconds(slices.Max(times[0])), "ms", "the same without --now")
	return nil
}
