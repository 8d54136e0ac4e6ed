package events_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The nodes delete the data of a volume after the volume, with its labels, has left the state.
func TestEventsOfRemovedVolumeStayInItsStack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		objects := []state.Object{statetest.Node("n1")}
		for _, stack := range []string{"shop", "bank"} {
			spec := &warrenv1.VolumeSpec{Name: stack + "_data", Labels: map[string]string{specs.StackLabel: stack}}
			objects = append(objects, &warrenv1.Volume{Meta: &warrenv1.Meta{Id: stack}, Spec: spec}, &warrenv1.VolumeCopy{
				Meta: &warrenv1.Meta{Id: stack + "/n1"}, VolumeId: stack, VolumeName: spec.GetName(), NodeId: "n1", Stored: true, Deleting: true,
			})
		}
		store, log := statetest.New(t, objects...), events.NewLog()
		reader := log.Reader(time.Time{})
		reader.Scope = scope.Scope{Limited: true, Stacks: []string{"shop"}}
		_, feed := store.Watch()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go log.Run(ctx, feed)
		for _, o := range objects[1:] {
			statetest.Remove(t, store, state.KeyOf(o))
		}
		statetest.Remove(t, store, state.KeyOf(objects[0]))
		synctest.Wait()
		taken, _ := reader.Take(10)
		var got []string
		for _, e := range taken {
			got = append(got, e.GetMessage())
		}
		if want := []string{"volume shop_data removed", "volume shop_data was deleted from node n1"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
