package simulation

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/loops"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Each loop must react to changes of the tables that it declares as inputs, and must ignore all
// other changes.
func TestControlLoopsReactToDeclaredInputs(t *testing.T) {
	web := statetest.Replicated("web", 1, func(s *warrenv1.Service) {
		s.Revision, s.Spec.Labels = 2, map[string]string{specs.StackLabel: "shop"}
		s.Spec.Task.Container.Secrets = []*warrenv1.SecretUse{{Name: "password", Version: 1}}
		s.Spec.Task.PreStart = []*warrenv1.Step{{}}
		s.Spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "logs"}}
	})
	revision := statetest.Revision(web)
	revision.ImagePlatforms = []string{"linux/amd64"}
	// The jobs loop observes the end of tasks, the platforms of images, and new nodes for global
	// jobs.
	scan := statetest.GlobalJob("scan")
	ofScan := statetest.Revision(scan)
	ofScan.ImagePlatforms = []string{"linux/amd64"}
	ofShop := map[string]string{specs.StackLabel: "shop"}
	mirrored := statetest.Mirrored("db", "n1", "gone", func(m *warrenv1.Mirror) { m.VolumeName = "data" }) // for the schedule
	mirrored[0].(*warrenv1.Volume).Spec.Labels = ofShop
	logs := statetest.Mirrored("logs", "n1", "gone") // for the tasks of web
	// The alerts loop ignores everything while nobody receives alerts.
	alerting := statetest.Cluster(func(c *warrenv1.Cluster) { c.Spec.Alerts = []*warrenv1.AlertReceiver{{}} })
	s := statetest.New(t, alerting, statetest.Node("n1"), statetest.Task("a", "web", 1, "n1", statetest.Of(2)), statetest.Task("b", "web", 2, "gone"),
		web, statetest.Global("log"), statetest.Revision(statetest.Global("log")), statetest.Task("d", "log", 0, "n1"),
		revision, scan, ofScan, statetest.Task("c", "scan", 0, "n1", statetest.Ended(warrenv1.TaskState_TASK_STATE_FAILED, statetest.Epoch)),
		statetest.Replicated("app", 1, func(s *warrenv1.Service) {
			s.Spec.DependsOn = []*warrenv1.Dependency{{Service: "web"}}
			s.Spec.AutoUpdate = &warrenv1.AutoUpdate{Level: warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_PATCH}
			s.ImageUpdates = &warrenv1.ImageUpdates{Newer: []*warrenv1.NewerImage{{Image: "app:2"}}}
		}),
		&statev1.Authority{Meta: &warrenv1.Meta{Id: "ca"}, Roots: [][]byte{{1}, {2}}, Removed: []*statev1.RemovedMember{{Subnet: "10.208.0.0/24"}}},
		&warrenv1.Secret{Meta: &warrenv1.Meta{Id: "secret/password"}, Spec: &warrenv1.SecretSpec{Name: "password", Labels: ofShop}},
		&statev1.SecretData{Meta: &warrenv1.Meta{Id: state.SecretDataID("secret/password", 1)}},
		&warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "data", Labels: ofShop}},
		&warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: "v1/n1"}, VolumeId: "v1", VolumeName: "data", NodeId: "n1"},
		mirrored[0], mirrored[1], logs[0], logs[1],
		&warrenv1.Network{Meta: &warrenv1.Meta{Id: "back"}, Spec: &warrenv1.NetworkSpec{Name: "back", Internal: true}},
		&warrenv1.FloatingAddress{Meta: &warrenv1.Meta{Id: "192.0.2.10"}},
		&warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}, Restore: &warrenv1.StackRestore{WholeStack: true}},
		&warrenv1.StackDeploy{Meta: &warrenv1.Meta{Id: "shop/1"}, Stack: "shop", Spec: &warrenv1.StackSpec{
			Secrets: []*warrenv1.StackSecret{{Spec: &warrenv1.SecretSpec{Name: "password"}, Version: 1}},
		}},
		&warrenv1.Schedule{
			Meta: &warrenv1.Meta{Id: "nightly"}, Spec: &warrenv1.ScheduleSpec{Action: &warrenv1.ScheduleSpec_Job{Job: web.GetSpec()}},
			Runs: []*warrenv1.ScheduleRun{{ServiceId: "web", State: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING}},
		},
		&warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "backup"}, Spec: &warrenv1.ScheduleSpec{Action: &warrenv1.ScheduleSpec_VolumeBackup{
			VolumeBackup: &warrenv1.ScheduledVolumeBackup{Volume: "data"},
		}}},
		&statev1.Member{Meta: &warrenv1.Meta{Id: "m1"}}).Snapshot()
	dependencies := loops.Dependencies{NewID: statetest.Counter("t"), LeadingSince: statetest.Epoch, Build: newest}
	for i, l := range loops.New(dependencies) {
		watched := map[statev1.Table]bool{}
		for o := range s.Objects() {
			for _, change := range []state.Change{{After: o}, {Before: o}} {
				if notices(t, loops.New(dependencies)[i], s, change) {
					watched[state.KeyOf(o).Table] = true
				}
			}
		}
		d := l.Declare()
		for number := range statev1.Table_name {
			table := statev1.Table(number)
			if declared := slices.Contains(d.Inputs, table); declared != watched[table] {
				t.Errorf("%s: declares %s: %v; takes notice of it: %v", d.Name, runner.TableName(table), declared, watched[table])
			}
		}
	}
}

// notices reports whether a loop reacts to a change. A loop that handles keys (runner.Keyed) reacts
// if the change affects one of its keys. Any other loop reacts if the change affects the loop's
// memory.
func notices(t *testing.T, l runner.Loop, s state.Snapshot, change state.Change) bool {
	if keyed, ok := l.(*runner.Keyed); ok {
		return len(slices.Collect(keyed.Affected(s, change))) > 0
	}
	if change.After == nil {
		return false // a loop with a memory has already observed the object before its deletion
	}
	l.Reset(statetest.New(t, statetest.Cluster()).Snapshot())
	before := memory(l)
	l.Observe(s, []state.Change{change})
	return !slices.Equal(before, memory(l))
}

// memory returns a description of everything that a loop remembers. Two descriptions differ if the
// loop's memory differs. Objects of the state are compared by their address.
func memory(l runner.Loop) []string {
	var all []string
	seen := map[uintptr]bool{}
	var walk func(v reflect.Value)
	walk = func(v reflect.Value) {
		switch v.Kind() {
		case reflect.Pointer:
			if v.IsNil() || seen[v.Pointer()] || v.Type().Implements(reflect.TypeFor[proto.Message]()) {
				return
			}
			seen[v.Pointer()] = true
			all = append(all, fmt.Sprintf("%#x: %v", v.Pointer(), v.Elem()))
			walk(v.Elem())
		case reflect.Interface:
			walk(v.Elem())
		case reflect.Struct:
			for _, field := range v.Fields() {
				walk(field)
			}
		case reflect.Slice, reflect.Array:
			for i := range v.Len() {
				walk(v.Index(i))
			}
		case reflect.Map:
			for entry := v.MapRange(); entry.Next(); {
				walk(entry.Key())
				walk(entry.Value())
			}
		}
	}
	walk(reflect.ValueOf(l))
	slices.Sort(all)
	return all
}
