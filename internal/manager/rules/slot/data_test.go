package slot_test

import (
	"testing"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestServiceWaitsForNodeWithItsData(t *testing.T) {
	volume := func(options map[string]string) []state.Object {
		return []state.Object{&warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "data-1", Options: options}}}
	}
	nfs := map[string]string{"type": "nfs", "device": ":/data"}
	for name, c := range map[string]struct {
		mount  *warrenv1.Mount
		loss   warrenv1.NodeLossAction
		exists []state.Object
		want   bool
	}{
		"no data":                          {nil, 0, nil, false},
		"new volume":                       {&warrenv1.Mount{Source: "data-{{.Task.Slot}}"}, 0, nil, true},
		"local volume":                     {&warrenv1.Mount{Source: "data-{{.Task.Slot}}"}, 0, volume(nil), true},
		"file server":                      {&warrenv1.Mount{Source: "data-1", Volume: &warrenv1.VolumeMount{Options: nfs}}, 0, nil, false},
		"file server of an earlier volume": {&warrenv1.Mount{Source: "data-1"}, 0, volume(nfs), false},
		"a user wants replacements":        {&warrenv1.Mount{Source: "data-1"}, warrenv1.NodeLossAction_NODE_LOSS_ACTION_REPLACE, nil, false},
		"a user wants to wait":             {nil, warrenv1.NodeLossAction_NODE_LOSS_ACTION_WAIT, nil, true},
	} {
		service := statetest.Replicated("db", 1, func(s *warrenv1.Service) {
			if c.mount != nil {
				c.mount.Type = warrenv1.MountType_MOUNT_TYPE_VOLUME
				s.Spec.Task.Container.Mounts = []*warrenv1.Mount{c.mount}
			}
			s.Spec.NodeLoss = &warrenv1.NodeLossPolicy{Action: c.loss}
		})
		if got := slot.WaitsForNode(statetest.New(t, c.exists...).Snapshot(), service); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
