//go:build linux

package holder

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/machine"
)

// equip adds to a running cluster what every lab has: the images, warren-ingress, an S3 server, and
// the folder "shell" with the files that lab.sh needs to enter the lab.
func equip(ctx context.Context, lab *machine.Lab) error {
	fmt.Fprintln(os.Stderr, "lab: adding warren-ingress and the test images")
	group, equipping := errgroup.WithContext(ctx)
	group.Go(func() error { return pushImages(equipping, lab) })
	group.Go(func() error { return lab.StartS3(equipping, ".") })
	for _, m := range lab.Machines() {
		if m.Name() == "m1" || lab.Machine("v1") == nil { // beside emulated nodes, m2 and m3 are only managers
			group.Go(func() error { return cluster.StartIngress(equipping, m) })
		}
	}
	if err := group.Wait(); err != nil {
		return err
	}
	// The first WireGuard handshakes can fail, and the user's first request should not.
	err := cluster.Await(ctx, "a working overlay", func(ctx context.Context) error {
		_, err := lab.Machine("m1").Run(ctx, "warrenctl", "network", "check", "--count", "1")
		return err
	})
	if err != nil {
		return err
	}
	if err := writeShellFiles(lab); err != nil {
		return err
	}
	return createContext(ctx, lab)
}

func pushImages(ctx context.Context, lab *machine.Lab) error {
	hello, err := image.Build(ctx, "1", "2", image.Checked)
	if err != nil {
		return err
	}
	postgres, err := image.Postgres(ctx, "test/image/postgres.sh")
	if err != nil {
		return err
	}
	apps, err := image.Apps(ctx, "test/image/apps.sh")
	if err != nil {
		return err
	}
	etcd, err := image.Etcd(ctx, "test/image/etcd.sh")
	if err != nil {
		return err
	}
	images := map[string]v1.Image{"postgres:15": postgres, "apps:1": apps, "etcd:3": etcd}
	for version, built := range hello {
		images["hello:"+version] = built
	}
	for name, built := range images {
		if err := image.Push(ctx, built, lab.Registry()+"/"+name, lab.RegistryTransport()); err != nil {
			return err
		}
	}
	return nil
}

func writeShellFiles(lab *machine.Lab) error {
	checkout, err := os.Getwd()
	if err != nil {
		return err
	}
	hosts, err := os.ReadFile(lab.Machine("m1").HostPath("/etc/hosts"))
	if err != nil {
		return err
	}
	variables := []string{
		"REGISTRY=" + lab.Registry(),
		"HELLO=" + lab.Registry() + "/hello",
		"POSTGRES=" + lab.Registry() + "/postgres:15",
		"APPS=" + lab.Registry() + "/apps:1",
		"ETCD=" + lab.Registry() + "/etcd:3",
		"S3=" + machine.S3Endpoint,
		"BUCKET=" + lab.Bucket(),
		"AWS_ACCESS_KEY_ID=" + machine.S3User,
		"AWS_SECRET_ACCESS_KEY=" + machine.S3Password,
	}
	for _, m := range lab.Machines() {
		variables = append(variables, strings.ToUpper(m.Name())+"="+m.IP().String())
	}
	// Only root may open the folder, because it also contains the socket and the admin's key.
	dir := filepath.Join(lab.Dir(), "shell")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for name, content := range map[string]string{
		"hosts":     string(hosts),
		"variables": strings.Join(variables, "\n") + "\n",
		"origin":    checkout + " on " + time.Now().Format("Jan 2 at 15:04"),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
			return err
		}
	}
	return os.Symlink(lab.Network(), filepath.Join(dir, "network"))
}

// createContext creates an admin, and makes its context the current one in the lab's shells. A
// context has the addresses of all managers, so warrenctl also works while one machine is off.
func createContext(ctx context.Context, lab *machine.Lab) error {
	var file, complaint bytes.Buffer
	create := lab.Machine("m1").Command(ctx, "warrenctl", "user", "create", "lab", "--role", "admin", "-o", "-")
	create.Stdout, create.Stderr = &file, &complaint
	if err := create.Run(); err != nil {
		return fmt.Errorf("create the lab's admin: %w: %s", err, &complaint)
	}
	warrenctl := filepath.Join(lab.Dir(), "bin", "warrenctl")
	store := exec.CommandContext(ctx, "nsenter", "--net="+lab.Network(),
		warrenctl, "context", "import", "--use", "--name", "lab", "-")
	store.Stdin = &file
	store.Env = []string{"XDG_CONFIG_HOME=" + filepath.Join(lab.Dir(), "shell", "config")}
	if output, err := store.CombinedOutput(); err != nil {
		return fmt.Errorf("import the context of the lab's admin: %w: %s", err, output)
	}
	return nil
}
