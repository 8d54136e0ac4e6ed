package mirrordaemon

import (
	"testing"
	"time"

	"github.com/cuemby/warren/internal/mirrordaemon/drbd"
	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirror/link"
)

func TestOnlyAffectedVolumesWake(t *testing.T) {
	d := &daemon{volumes: map[string]*volume{}}
	ids := []string{"a", "b"}
	for _, id := range ids {
		d.volumes[id] = &volume{daemon: d, id: id, wake: newSignal()}
	}
	assign := func(versions ...uint64) {
		all := &link.Assign{Self: "n1"}
		for i, version := range versions {
			all.Volumes = append(all.Volumes, link.Assignment{Record: mirror.Record{Volume: ids[i], Version: version}})
		}
		d.assign(t.Context(), all)
	}
	observe := func(activity drbd.Activity) {
		d.volumes["a"].noteSharing(&observation{device: drbd.State{Activity: activity}})
	}
	for _, step := range []struct {
		name, want string
		do         func()
	}{
		{"an event", "b", func() { d.wake("b") }},
		{"lost events", "ab", func() { d.wake(drbd.AnyVolume) }},
		{"new assignments", "ab", func() { assign(1, 1) }},
		{"a changed assignment", "a", func() { assign(2, 1) }},
		{"a removed assignment", "b", func() { assign(2) }},
		{"a resync begins", "ab", func() { observe(drbd.Receiving) }},
		{"it continues", "", func() { observe(drbd.Receiving) }},
		{"it ends", "ab", func() { observe(drbd.Idle) }},
	} {
		step.do()
		got := ""
		for _, id := range ids {
			select {
			case <-d.volumes[id].wake:
				got += id
			default:
			}
		}
		if got != step.want {
			t.Errorf("%s: got %q, want %q", step.name, got, step.want)
		}
	}
}

func TestMeasuringChangesNoState(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		m.received()
		m.send(link.Request{Acquire: &link.Lease{Volume: "v", User: "helper", Measure: true}})
		if states := m.received(); len(states) > 0 || m.grant.UsedBytes == 0 || m.grant.Path != "" {
			t.Errorf("got %+v and the states %+v", m.grant, states)
		}
	})
}

func TestProgressIsSentOnceEachSecond(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		m.happen(func(k *kernel) { k.link, k.outOfSync = "SyncSource", 100 })
		m.received()
		for range 16 {
			m.happen(func(k *kernel) { k.outOfSync-- })
		}
		time.Sleep(time.Second)
		if states := m.received(); len(states) != 1 || states[0].Volumes[0].ResyncBytes != 84<<10 {
			t.Errorf("got %+v", states)
		}
	})
}
