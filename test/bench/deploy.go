package main

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vishvananda/netns"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
	labcluster "github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/machine"
)

var (
	//go:embed deploy.yaml
	shopFile []byte
	//go:embed deploy_order.yaml
	shopOrder []byte
)

const (
	shopImageBytes = 100e6
	shopPause      = 80 * time.Millisecond // all callers together send about 100 requests a second
)

// shop is the application in deploy.yaml, on three test machines with Warren or with Docker Swarm.
type shop struct {
	lab *machine.Lab
	// imageBytes is the size of each new image.
	imageBytes int64
	// deploy deploys the release with this tag, and returns when it is complete.
	deploy func(ctx context.Context, tag string) error
	// client returns requests that go from the task of the service proxy to the service web.
	client func() (*load, error)
}

func measureDeploy(ctx context.Context, b *bench) error {
	return b.deployShop(ctx, "deploy", shopImageBytes)
}

// measureSmallDeploy shows Warren's own delays. With large images, the test machines mostly wait for the
// processors that they share.
func measureSmallDeploy(ctx context.Context, b *bench) error {
	return b.deployShop(ctx, "deploy_small", 1e6)
}

// deployShop measures `warrenctl stack deploy` of a changed application until the command ends. It also
// prints the output of the last deploy, with the time of each line.
func (b *bench) deployShop(ctx context.Context, name string, imageBytes int64) (err error) {
	bin, err := filepath.Abs(b.bin)
	if err != nil {
		return err
	}
	lab, err := machine.NewLab(ctx, machine.Options{BinDir: bin})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lab.Close()) }()
	machines, err := lab.BootAll(ctx, "m1", "m2", "m3")
	if err != nil {
		return err
	}
	m := machines[0]
	err = errors.Join(labcluster.Start(ctx, lab.Registry(), nil, machines...),
		m.WriteFile(ctx, "/root/shop.yaml", shopFile, 0o600), m.WriteFile(ctx, "/root/order.yaml", shopOrder, 0o600))
	if err != nil {
		return err
	}
	var timeline string
	defer func() { fmt.Print(timeline) }()
	s := shop{
		lab: lab, imageBytes: imageBytes,
		client: func() (*load, error) { return shopClient(ctx, m) },
		deploy: func(ctx context.Context, tag string) (err error) {
			timeline, err = timedOutput(ctx, m, "env", "REGISTRY="+lab.Registry(), "TAG="+tag, "ENDPOINTS=vip",
				"warrenctl", "stack", "deploy", "-c", "/root/shop.yaml", "-c", "/root/order.yaml", "shop")
			return err
		},
	}
	if err := s.measure(ctx, b, name); err != nil {
		return err
	}
	return s.measureFloor(ctx, b, name)
}

// measureFloor adds up the steps of a deploy that must follow each other. containerd alone pulls the
// first image and runs the migration. Then the first task of api and both tasks of web are watched.
func (s shop) measureFloor(ctx context.Context, b *bench, name string) error {
	const watches = 3 * rolloutpolicy.DefaultMonitor
	m := s.lab.Machines()[0]
	var pulls, migrations []time.Duration
	for round := range b.rounds {
		tag := fmt.Sprint("floor-", round)
		api := s.lab.Registry() + "/api:" + tag
		if err := s.push(ctx, tag, s.imageBytes); err != nil {
			return err
		}
		took, err := alternate(ctx, 1, stopwatch(func() error { return m.Pull(ctx, api) }), stopwatch(func() error {
			_, err := m.Run(ctx, "ctr", "--namespace", machine.Namespace, "run", "--rm", api, tag, "/hello", "sleep", "1s")
			return err
		}))
		if err != nil {
			return err
		}
		pulls, migrations = append(pulls, took[0][0]), append(migrations, took[1][0])
	}
	floor := milliseconds(median(pulls) + median(migrations) + watches)
	b.row(name+"_floor_ms", floor, "ms", fmt.Sprintf("the first image %v, the migration %v, watches %v",
		median(pulls).Round(time.Millisecond), median(migrations).Round(time.Millisecond), watches))
	b.row(name+"_extra_ms", b.figures[name+"_ms"]-floor, "ms", "more than the floor")
	return nil
}

func shopClient(ctx context.Context, m *machine.Machine) (*load, error) {
	root := fmt.Sprintf("/proc/%d/root", m.Leader())
	api := rpc.NewClient(unixClient(root+"/run/warren/manager.sock"), "http://manager")
	url, err := (&cluster{services: warrenv1connect.NewServiceServiceClient(api)}).url(ctx, "shop_web")
	if err != nil {
		return nil, err
	}
	proxy, err := warrenv1connect.NewTaskServiceClient(api).ListTasks(ctx, &warrenv1.ListTasksRequest{Service: "shop_proxy", RunningOnly: true})
	if err != nil || len(proxy.GetTasks()) == 0 {
		return nil, errors.Join(err, errors.New("the service shop_proxy has no task"))
	}
	from, err := netns.GetFromPath(fmt.Sprintf("%s/proc/%d/ns/net", root, proxy.GetTasks()[0].GetTask().GetStatus().GetPid()))
	return &load{url: url, from: from, pause: shopPause}, err
}

// timedOutput runs a command, and returns its output with the seconds since the start before each line.
func timedOutput(ctx context.Context, m *machine.Machine, args ...string) (string, error) {
	command, begin := m.Command(ctx, args...), time.Now()
	output, err := command.StdoutPipe()
	if err != nil {
		return "", err
	}
	command.Stderr = command.Stdout
	if err := command.Start(); err != nil {
		return "", err
	}
	var all strings.Builder
	for lines := bufio.NewScanner(output); lines.Scan(); {
		fmt.Fprintf(&all, "  %6.1f s  %s\n", time.Since(begin).Seconds(), lines.Text())
	}
	return all.String(), command.Wait()
}

// measureSwarmDeploy does the same for Docker Swarm. `docker stack deploy` of this version does not wait.
// So the time ends when all new tasks are healthy, and Swarm calls the updates completed.
func measureSwarmDeploy(ctx context.Context, b *bench, s *swarm) error {
	m := s.machines[0]
	if err := m.WriteFile(ctx, "/root/shop.yaml", shopFile, 0o600); err != nil {
		return err
	}
	err := shop{
		lab: s.lab, imageBytes: shopImageBytes,
		client: func() (*load, error) {
			proxy, err := s.runs(ctx, "shop_proxy", 1, anyTask)
			if err != nil {
				return nil, err
			}
			from, err := s.namespace(0, proxy[0].Status.ContainerStatus.PID)
			url := fmt.Sprintf("http://tasks.shop_web:%d/quiet", webPort)
			return &load{url: url, from: from, resolver: swarmResolver(from), pause: shopPause}, err
		},
		deploy: func(ctx context.Context, tag string) error {
			_, err := m.Run(ctx, "env", "REGISTRY="+s.lab.Registry(), "TAG="+tag, "ENDPOINTS=dnsrr",
				"docker", "stack", "deploy", "-c", "/root/shop.yaml", "shop")
			if err != nil {
				return err
			}
			return untilAtMost(ctx, 5*time.Minute, "Swarm has deployed the stack", func() (bool, error) {
				time.Sleep(100 * time.Millisecond) // polling more often would slow Swarm down
				return s.shopDeployed(ctx, tag)
			})
		},
	}.measure(ctx, b, "swarm_deploy")
	if err == nil {
		_, err = m.Run(ctx, "docker", "stack", "rm", "shop")
	}
	return err
}

// shopDeployed reports whether all servers of the shop run, and have completed their updates.
func (s *swarm) shopDeployed(ctx context.Context, tag string) (bool, error) {
	type service struct {
		swarmService
		Spec          swarmSpec
		ServiceStatus struct{ RunningTasks, DesiredTasks int }
	}
	var all []service
	err := s.ask(ctx, filtered("/services", "label", "com.docker.stack.namespace=shop")+"&status=true", &all)
	return !slices.ContainsFunc(all, func(v service) bool {
		changed := tag != "0" && !strings.Contains(v.Spec.TaskTemplate.ContainerSpec.Image, "/base:")
		updating := changed && v.UpdateStatus.State != "completed"
		return v.Spec.Name != "shop_migrate" && (updating || v.ServiceStatus.RunningTasks != v.ServiceStatus.DesiredTasks)
	}), err
}

// measure deploys release 0, and then times one release in each round, while requests arrive.
func (s shop) measure(ctx context.Context, b *bench, name string) error {
	if err := s.push(ctx, "0", 1); err != nil {
		return err
	}
	if err := s.deploy(ctx, "0"); err != nil {
		return err
	}
	requests, err := s.client()
	if err != nil {
		return err
	}
	defer requests.from.Close()
	var times []time.Duration
	for round := range b.rounds {
		tag := strconv.Itoa(round + 1)
		if err := errors.Join(s.push(ctx, tag, s.imageBytes), awaitIdle(ctx)); err != nil {
			return err
		}
		_, err := requests.during(ctx, time.Second, func(ctx context.Context) error { // once: a deploy takes longer
			took, err := stopwatch(func() error { return s.deploy(ctx, tag) })()
			times = append(times, took)
			return err
		})
		if err != nil {
			return err
		}
	}
	b.times(name, times, fmt.Sprintf("10 services, 3 new images of %d MB, a migration, health checks", s.imageBytes/1e6))
	b.row(name+"_failed_requests", float64(requests.failed.Load()), "", fmt.Sprintf("of %d", requests.asked.Load()))
	for _, f := range requests.failures {
		fmt.Println("    ", f)
	}
	return nil
}

// push stores the images of a release in the registry. Each of the three new ones has a layer of this size.
func (s shop) push(ctx context.Context, tag string, size int64) error {
	base, err := image.Build(ctx, "1")
	if err != nil {
		return err
	}
	for _, name := range []string{"web", "api", "worker"} {
		large, err := image.Enlarge(base["1"], size)
		if err != nil {
			return err
		}
		if err := image.Push(ctx, large, s.lab.Registry()+"/"+name+":"+tag, s.lab.RegistryTransport()); err != nil {
			return err
		}
	}
	return image.Push(ctx, base["1"], s.lab.Registry()+"/base:1", s.lab.RegistryTransport())
}
