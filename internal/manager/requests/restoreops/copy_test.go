package restoreops_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests/copyops"
	"github.com/cuemby/warren/internal/manager/requests/restoreops"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// copyTo restores a backup of shop as a copy, and returns all messages, merged into one.
func (c *cluster) copyTo(b *backup, req *warrenv1.CopyStackRequest) (*warrenv1.RestoreStackResponse, error) {
	all := &warrenv1.RestoreStackResponse{}
	b.record.At = timestamppb.Now()
	return all, c.h.Copy(c.ctx(), req, &warrenv1.StackCopy{Original: "shop", Openings: req.GetOpenings()}, &restoreops.Backup{
		Reader: b, Record: b.record, Earlier: slices.Values(b.earlier),
		Serve: func(_ context.Context, s *relay.Stream, _ *warrenv1.RepositoryAccess) restoreops.Reports {
			return reports{s}
		},
	}, func(m *warrenv1.RestoreStackResponse) error { proto.Merge(all, m); return nil })
}

func (c *cluster) mustCopy(b *backup, req *warrenv1.CopyStackRequest) {
	c.T.Helper()
	if _, err := c.copyTo(b, req); err != nil {
		c.T.Fatal(err)
	}
}

func (c *cluster) wantNoCopy() {
	c.T.Helper()
	c.await("the copy disappears", func(s state.Snapshot) bool {
		all := fmt.Sprint(slices.Collect(s.Stacks()), slices.Collect(s.Services()), slices.Collect(s.Volumes()), slices.Collect(s.VolumeCopies("")),
			slices.Collect(s.Networks()), slices.Collect(s.Folders("staging")), slices.Collect(s.Secrets(warrenv1.SecretKind_SECRET_KIND_SECRET)))
		return !strings.Contains(all, "staging")
	})
}

func TestCopyHasOwnDataAndExpires(t *testing.T) {
	c, b := deployed(t, withWeb("1"), "a")
	c.deploy(withWeb("2"))
	c.mustCopy(b, &warrenv1.CopyStackRequest{Copy: "staging"})
	c.wantStarts("staging_db.1 db:1 a old", "staging_web.1 web:1 a")
	if got := c.keyOf(c.Store.Snapshot().ServiceByName("staging_db")); got != "key1" {
		t.Errorf("the copy has the secret %q, want that of the backup", got)
	}
	_, err := c.copyTo(b, &warrenv1.CopyStackRequest{Copy: "staging"})
	contains(t, err, "--replace")
	_, err = c.copyTo(b, &warrenv1.CopyStackRequest{Copy: "shop", Replace: true})
	contains(t, err, "not a copy")

	c.mustCopy(b, &warrenv1.CopyStackRequest{Copy: "staging", Replace: true, Expires: durationpb.New(300 * time.Millisecond)})
	c.running.Go(func() { (&copyops.Handler{Store: c.Store, Restores: c.h}).RemoveExpired(t.Context()) })
	c.wantNoCopy()
	c.step("read", func() { contains(t, c.data, "a:shop_data:new") })
}

func TestCopyLoadsDump(t *testing.T) {
	c, b := deployed(t, shop("1", dumps), "a")
	c.mustCopy(b, &warrenv1.CopyStackRequest{Copy: "staging"})
	contains(t, c.settle(), "staging_db.1 db:1 a loaded-old")
}

func TestFailedCopyLeavesNothing(t *testing.T) {
	c, b := deployed(t, shop("1", mounts("/srv/logs")), "a")
	c.on("stage", func() error { return errors.New("no room") })
	_, err := c.copyTo(b, &warrenv1.CopyStackRequest{Copy: "staging"})
	contains(t, err, "no room")
	c.wantNoCopy()
}

func TestCopyCountsAgainstQuotaOfOriginal(t *testing.T) {
	c, b := deployed(t, shop("1"), "a")
	c.write(func(s state.Snapshot, t *state.Transaction) {
		state.Update(t, s.Cluster(), func(after *warrenv1.Cluster) {
			after.Spec.StackQuotas = map[string]*warrenv1.StackQuota{"shop": {Tasks: 2}}
		})
	})
	c.mustCopy(b, &warrenv1.CopyStackRequest{Copy: "staging"})
	_, err := c.copyTo(b, &warrenv1.CopyStackRequest{Copy: "second"})
	contains(t, err, "stack shop cannot use that much")
}

func TestCopyBelongsToOperatorsOfOriginal(t *testing.T) {
	c, b := deployed(t, shop("1"), "a")
	c.write(func(_ state.Snapshot, t *state.Transaction) {
		t.Create(&warrenv1.User{Meta: &warrenv1.Meta{Id: "dev"}, Role: warrenv1.Role_ROLE_STACK_OPERATOR, Stacks: []string{"shop"}})
		t.Create(&warrenv1.User{Meta: &warrenv1.Meta{Id: "ci"}, Role: warrenv1.Role_ROLE_STACK_DEPLOYER, Stacks: []string{"shop"}})
		t.Create(&warrenv1.User{Meta: &warrenv1.Meta{Id: "qa"}, Role: warrenv1.Role_ROLE_STACK_OPERATOR, Stacks: []string{"staging"}})
	})
	stacks := func() string {
		s := c.Store.Snapshot()
		return fmt.Sprint(scope.StacksOf(s, "dev"), scope.StacksOf(s, "ci"), scope.StacksOf(s, "qa"))
	}
	c.mustCopy(b, &warrenv1.CopyStackRequest{Copy: "staging"})
	contains(t, stacks(), "[shop staging] [shop] []")
	c.mustCopy(b, &warrenv1.CopyStackRequest{Copy: "staging", Replace: true, Openings: &warrenv1.CopyOpenings{Share: new(true)}})
	contains(t, stacks(), "[shop staging] [shop] [staging]")
}

// A deploy removes each of these settings, and other requests refuse it.
func TestCopyStaysIsolated(t *testing.T) {
	c, b := deployed(t, shop("1"), "a")
	c.mustCopy(b, &warrenv1.CopyStackRequest{Copy: "staging"})
	container := func(fields string) string { return `"task": {"container": {` + fields + `}}` }
	mount := func(fields string) string { return container(`"mounts": [{"target": "/m", ` + fields + `}]`) }
	for setting, trace := range map[string]string{
		`"networks": [{"network": "default"}]`:                                                            `"default"`,
		`"endpoint": {"ports": [{"target": 80, "published": 8081}]}`:                                      "8081",
		`"routes": [{"host": "shop.example.com"}]`:                                                        "example.com",
		`"labels": {"traefik.enable": "true"}`:                                                            "traefik",
		`"autoUpdate": {"level": 2}`:                                                                      "auto_update",
		`"task": {"network": "NETWORK_MODE_HOST"}`:                                                        "HOST",
		`"task": {"sharing": {"pid": "host"}}`:                                                            `"host"`,
		`"task": {"log": {"driver": "LOG_DRIVER_JOURNALD"}}`:                                              "JOURNALD",
		`"task": {"reservations": {"memoryBytes": 99000000}}`:                                             "99000000",
		`"task": {"preStart": [{"container": {"command": ["x"], "privileged": true}}]}`:                   "privileged",
		container(`"capAdd": ["net_raw", "SYS_ADMIN"]`):                                                   "cap_add",
		container(`"dockerSocket": "DOCKER_SOCKET_READ"`):                                                 "DOCKER",
		mount(`"type": 1, "source": "/var/run/docker.sock", "readOnly": true`):                            "docker.sock",
		mount(`"type": 1, "source": "/var/lib", "readOnly": true`):                                        "/var/lib",
		mount(`"type": 1, "source": "/srv/data"`):                                                         "BIND",
		mount(`"type": 3, "source": "shop_data"`):                                                         "shop_data",
		mount(`"type": 3, "volume": {"options": {"type": "nfs", "device": ":/export", "o": "addr=nas"}}`): "/export",
	} {
		added := &warrenv1.ServiceSpec{}
		if err := protojson.Unmarshal([]byte("{"+setting+"}"), added); err != nil {
			t.Fatal(err)
		}
		_, err := c.h.Write.Do(c.ctx(), func(s state.Snapshot, t *state.Transaction) error {
			state.Update(t, s.ServiceByName("staging_db"), func(after *warrenv1.Service) {
				after.Spec = proto.CloneOf(after.GetSpec())
				proto.Merge(after.GetSpec(), added)
			})
			return nil
		})
		contains(t, fmt.Sprint(setting, err), "isolated copy of shop")

		web := Spec("staging_web", func(s *warrenv1.ServiceSpec) { proto.Merge(s, added) })
		contains(t, web, trace)
		res, err := c.h.Stacks.DeployStack(c.ctx(), &warrenv1.DeployStackRequest{
			Name: "staging", DryRun: true, Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{web}},
		})
		if err != nil || strings.Contains(fmt.Sprint(res.GetChanges()), trace) {
			t.Errorf("a deploy with %s: %v, %v", setting, err, res.GetChanges())
		}
	}
}

func TestServicesCannotCrossBorderOfCopy(t *testing.T) {
	c, b := deployed(t, shop("1"), "a")
	c.mustCopy(b, &warrenv1.CopyStackRequest{Copy: "staging"})
	update := func(name string, change edit) error {
		_, err := c.h.Write.Do(c.ctx(), func(s state.Snapshot, t *state.Transaction) error {
			state.Update(t, s.ServiceByName(name), func(after *warrenv1.Service) {
				after.Spec = proto.CloneOf(after.GetSpec())
				change(after.GetSpec())
			})
			return nil
		})
		return err
	}
	inCopy := c.Store.Snapshot().ServiceByName("staging_db").GetSpec()
	contains(t, update("staging_db", func(s *warrenv1.ServiceSpec) { s.Labels = nil }), "cannot leave or join")
	contains(t, update("shop_db", func(s *warrenv1.ServiceSpec) { s.Labels = inCopy.GetLabels() }), "cannot leave or join")
	contains(t, update("shop_db", func(s *warrenv1.ServiceSpec) { s.Networks = inCopy.GetNetworks() }), "cannot use network staging_")
	contains(t, update("shop_db", mounts("staging_data")), "cannot use volume staging_data")
	if err := update("staging_db", func(s *warrenv1.ServiceSpec) { s.GetReplicated().Replicas = 0 }); err != nil {
		t.Error(err)
	}
}

func TestStackOperatorCannotCopyExternalData(t *testing.T) {
	c, own := deployed(t, shop("1"), "a")
	c.deploy(shop("1", mounts("external")))
	external := c.backUp()
	c.user = caller.Caller{Role: warrenv1.Role_ROLE_STACK_OPERATOR, Name: "dev"}
	c.write(func(_ state.Snapshot, t *state.Transaction) {
		t.Create(&warrenv1.User{Meta: &warrenv1.Meta{Id: "dev"}, Role: c.user.Role, Stacks: []string{"shop"}})
	})
	_, err := c.copyTo(external, &warrenv1.CopyStackRequest{Copy: "staging"})
	contains(t, err, "volume external is external")
	c.wantNoCopy()
	c.mustCopy(own, &warrenv1.CopyStackRequest{Copy: "staging"})
}
