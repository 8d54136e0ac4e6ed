package dockerapi

import (
	"testing"

	"github.com/moby/moby/api/types/events"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestLostContainerDies(t *testing.T) {
	got := containerEvents(&warrenv1.Event{Action: "lost", ObjectName: "web.1", ObjectId: "abc"}, events.Message{})
	if len(got) != 1 || got[0].Action != events.ActionDie || got[0].Actor.Attributes["exitCode"] != "255" {
		t.Errorf("got the events %+v", got)
	}
	if code := exitCode(&warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_LOST}); code != 255 {
		t.Errorf("got the exit code %d", code)
	}
}
