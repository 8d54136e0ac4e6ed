package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	managers    = 3
	leaderKills = 20
	leaderStops = 5
)

// measureFailover measures a cluster of three managers on this machine. It first measures how many
// services can be created per second. Then it kills the leader several times, and measures the time
// until the next write succeeds. The write goes to one of the remaining managers, like a command of
// a user. It also measures this for a leader that is frozen, which is as silent as one without power.
func measureFailover(ctx context.Context, b *bench) (err error) {
	t := &trio{bench: b}
	defer func() { err = errors.Join(err, t.close()) }()
	joins, err := t.start(ctx)
	if err != nil {
		return err
	}
	b.row("join_ms", milliseconds(median(joins)), "ms", "from the token to a manager that votes")
	rate, err := t.creates(ctx)
	if err != nil {
		return err
	}
	b.row(fmt.Sprintf("creates_per_s_3m_%d", maxCallers), rate, "/s", "service creates, durable on two of three managers, over the leader's unix socket")
	var took []time.Duration
	for round := range max(leaderKills, b.rounds) {
		d, err := t.killLeader(ctx, fmt.Sprintf("failover-%d", round), syscall.SIGKILL)
		if err != nil {
			return fmt.Errorf("measure the failover after kill %d of the leader: %w", round, err)
		}
		took = append(took, d)
	}
	b.row("leader_failover_ms", milliseconds(median(took)), "ms", fmt.Sprintf("from the leader's kill -9 to the next write, median of %d", len(took)))
	b.row("leader_failover_worst_ms", milliseconds(slices.Max(took)), "ms", "the worst of them")
	took = nil
	for round := range leaderStops {
		d, err := t.killLeader(ctx, fmt.Sprintf("silence-%d", round), syscall.SIGSTOP)
		if err != nil {
			return fmt.Errorf("measure the failover after freeze %d of the leader: %w", round, err)
		}
		took = append(took, d)
	}
	b.row("leader_silent_ms", milliseconds(median(took)), "ms", fmt.Sprintf("from the leader's kill -STOP to the next write, median of %d", leaderStops))
	b.row("leader_silent_worst_ms", milliseconds(slices.Max(took)), "ms", "the worst of them")
	return nil
}

// trio is a cluster of three managers.
type trio struct {
	bench *bench
	all   []*seat
	// prepare, if set, is called with the data folder of each manager before its first start.
	prepare func(dataDir string) error
}

// seat is the place of one of the three managers: its data folder and its address. The seat stays
// the same when the manager's process is killed and started again.
type seat struct {
	dir, addr string
	machine   *namespace // where the manager runs; nil for this machine
	process   *process   // nil after it was killed
	http      *http.Client
	services  warrenv1connect.ServiceServiceClient
	cluster   warrenv1connect.ClusterServiceClient
	members   warrenv1connect.MembershipServiceClient
	local     warrenv1connect.ManagerServiceClient
}

func (t *trio) start(ctx context.Context) (joins []time.Duration, err error) {
	for i := range managers {
		s, err := newSeat()
		if err != nil {
			return nil, err
		}
		t.all = append(t.all, s)
		if t.prepare != nil {
			if err := t.prepare(filepath.Join(s.dir, "data")); err != nil {
				return nil, err
			}
		}
		if err := s.start(ctx, t.bench.bin); err != nil {
			return nil, err
		}
		if i == 0 {
			if _, err := s.cluster.InitCluster(ctx, &warrenv1.InitClusterRequest{}); err != nil {
				return nil, err
			}
			continue
		}
		begin := time.Now()
		if err := s.join(ctx, t.all[0].members, t.all[0].addr); err != nil {
			return nil, err
		}
		joins = append(joins, time.Since(begin))
	}
	return joins, nil
}

func newSeat() (*seat, error) {
	dir, err := os.MkdirTemp("", "warren-bench-manager-")
	if err != nil {
		return nil, err
	}
	s := &seat{dir: dir}
	if s.addr, err = freeAddress(); err != nil {
		return nil, err
	}
	s.http = unixClient(filepath.Join(dir, "manager.sock"))
	plain := connecthttp.WithCompressors() // as warrenctl does on the socket
	s.services = warrenv1connect.NewServiceServiceClient(rpc.NewClient(s.http, "http://manager", plain))
	s.cluster = warrenv1connect.NewClusterServiceClient(rpc.NewClient(s.http, "http://manager", plain))
	s.members = warrenv1connect.NewMembershipServiceClient(rpc.NewClient(s.http, "http://manager", plain))
	s.local = warrenv1connect.NewManagerServiceClient(rpc.NewClient(s.http, "http://manager", plain))
	return s, nil
}

func (s *seat) start(ctx context.Context, bin string) (err error) {
	run := start
	if s.machine != nil {
		run = s.machine.start
	}
	s.process, err = run(s.dir, filepath.Join(bin, "warren-manager"),
		"--data-dir", filepath.Join(s.dir, "data"), "--socket", filepath.Join(s.dir, "manager.sock"),
		"--docker-socket", filepath.Join(s.dir, "docker.sock"), "--listen-addr", s.addr)
	if err != nil {
		return err
	}
	return until(ctx, "the manager answers", func() (bool, error) {
		_, err := s.cluster.GetVersion(ctx, &warrenv1.GetVersionRequest{})
		return err == nil, nil
	})
}

// join makes the manager a member of the cluster whose leader has this client and this address.
func (s *seat) join(ctx context.Context, leader warrenv1connect.MembershipServiceClient, addr string) error {
	token, err := leader.GetJoinToken(ctx, &warrenv1.GetJoinTokenRequest{Role: warrenv1.Role_ROLE_MANAGER})
	if err != nil {
		return err
	}
	_, err = s.local.JoinManager(ctx, &warrenv1.JoinManagerRequest{Token: token.GetToken(), Managers: []string{addr}})
	return err
}

func (s *seat) create(ctx context.Context, name string) error {
	_, err := s.services.CreateService(ctx, &warrenv1.CreateServiceRequest{Spec: hostSpec(name, "hello:1", 0)})
	return err
}

// creates(ctx) returns how many services per second can be created through the first manager, which
// is the leader.
func (t *trio) creates(ctx context.Context) (float64, error) {
	var serial atomic.Int64
	return callRate(maxCallers, createTime, func() error { return t.all[0].create(ctx, fmt.Sprintf("api-%d", serial.Add(1))) })
}

// killLeader sends the leader a signal and returns how long it took until the next write succeeded.
// Then it kills this manager and starts it again.
func (t *trio) killLeader(ctx context.Context, name string, signal syscall.Signal) (time.Duration, error) {
	leader, other, err := t.leader(ctx)
	if err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := leader.process.command.Process.Signal(signal); err != nil {
		return 0, err
	}
	for {
		err := other.create(ctx, name)
		if err == nil || connect.CodeOf(err) == connect.CodeAlreadyExists { // written, but the response was lost
			break
		}
		if connect.CodeOf(err) != connect.CodeUnavailable || ctx.Err() != nil {
			return 0, err
		}
	}
	took := time.Since(begin)
	_ = leader.process.command.Process.Kill() // it may have ended
	if err := leader.process.stop(); err != nil {
		return 0, err
	}
	leader.http.CloseIdleConnections()
	if err := leader.start(ctx, t.bench.bin); err != nil {
		return 0, err
	}
	return took, until(ctx, "all managers are reachable", func() (bool, error) {
		res, err := other.cluster.GetCluster(ctx, &warrenv1.GetClusterRequest{})
		return err == nil && res.GetManagersReachable() == managers, nil
	})
}

// leader returns the leader, and a manager that is not the leader.
func (t *trio) leader(ctx context.Context) (leader, other *seat, err error) {
	for _, s := range t.all {
		now, err := s.local.GetManager(ctx, &warrenv1.GetManagerRequest{})
		if err != nil {
			return nil, nil, err
		}
		if now.GetState() == warrenv1.ManagerState_MANAGER_STATE_LEADING {
			leader = s
		} else {
			other = s
		}
	}
	if leader == nil || other == nil {
		return nil, nil, errors.New("nobody leads")
	}
	return leader, other, nil
}

func (t *trio) close() error {
	var errs []error
	for _, s := range t.all {
		if s.process != nil {
			errs = append(errs, s.process.stop())
		}
		s.http.CloseIdleConnections()
		errs = append(errs, os.RemoveAll(s.dir))
	}
	return errors.Join(errs...)
}
