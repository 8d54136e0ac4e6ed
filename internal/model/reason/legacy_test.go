package reason_test

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	pending   = warrenv1.TaskState_TASK_STATE_PENDING
	preparing = warrenv1.TaskState_TASK_STATE_PREPARING
	starting  = warrenv1.TaskState_TASK_STATE_STARTING
	running   = warrenv1.TaskState_TASK_STATE_RUNNING
	failed    = warrenv1.TaskState_TASK_STATE_FAILED
	rejected  = warrenv1.TaskState_TASK_STATE_REJECTED
	lost      = warrenv1.TaskState_TASK_STATE_LOST
)

func codeOf(r *warrenv1.Reason) string {
	return strings.TrimPrefix(r.GetCode().String(), "REASON_CODE_")
}

// The texts in this test are those that the scheduler, the agents and the liveness loop of the
// first release write.
func TestParseReasonTextsOfFirstRelease(t *testing.T) {
	ill := &warrenv1.TaskHealth{State: warrenv1.HealthState_HEALTH_STATE_UNHEALTHY}
	early := &warrenv1.TaskHealth{State: warrenv1.HealthState_HEALTH_STATE_STARTING}
	ended := &warrenv1.TaskExit{Code: 1}
	for _, c := range []struct {
		status *warrenv1.TaskStatus
		want   string
	}{
		{&warrenv1.TaskStatus{State: pending, Message: "the service is being removed"}, "NOT_PLACEABLE"},
		{&warrenv1.TaskStatus{State: pending, Message: `constraint "zone": no == or != in it: write it as node.labels.zone==east or node.hostname!=web-1`}, "NOT_PLACEABLE"},

		{&warrenv1.TaskStatus{State: preparing, Message: "pulling 40 % (4.0 of 10.0 MB)"}, "UNSPECIFIED"},
		{&warrenv1.TaskStatus{State: preparing, Message: "trying again: pull image docker.io/library/shop:2: dial tcp 10.0.0.1:443: i/o timeout"}, "REGISTRY_UNREACHABLE"},
		{&warrenv1.TaskStatus{State: preparing, Message: "trying again: network: the overlay has failed: no WireGuard device"}, "START_FAILED"},
		{&warrenv1.TaskStatus{State: starting, Message: "restarts in 10s", Error: "exit code 1", Exit: ended}, "PROGRAM_EXITED"},
		{&warrenv1.TaskStatus{State: starting, Error: "unhealthy: 3 probes in a row failed, the last: status 503", Exit: ended}, "UNHEALTHY"},

		{&warrenv1.TaskStatus{State: rejected, Error: "pull image docker.io/library/nothing:1: image not found: registry docker.io has no docker.io/library/nothing:1"}, "IMAGE_NOT_FOUND"},
		{&warrenv1.TaskStatus{State: rejected, Error: "pull image r.example/x:1: unauthorized: the image does not exist or registry r.example wants (other) credentials in /root/.docker/config.json: 401"}, "IMAGE_UNAUTHORIZED"},
		{&warrenv1.TaskStatus{State: rejected, Error: "pull image docker.io/library/x:1: the image has no variant for linux/arm64: no match for platform in manifest: not found"}, "IMAGE_NO_PLATFORM"},
		{&warrenv1.TaskStatus{State: rejected, Error: `create container a-1: exec: "/nope": stat /nope: no such file or directory`}, "PROGRAM_NOT_FOUND"},
		{&warrenv1.TaskStatus{State: rejected, Error: `start container a-1: exec: "/etc/passwd": permission denied`}, "PROGRAM_NOT_EXECUTABLE"},
		{&warrenv1.TaskStatus{State: rejected, Error: "create container a-1: mount /data: /srv does not exist on this node: create it there, or correct the mount's source"}, "MOUNT_SOURCE_MISSING"},
		{&warrenv1.TaskStatus{State: rejected, Error: "network: this node has no overlay; give the service network host or none"}, "START_FAILED"},

		{&warrenv1.TaskStatus{State: running, Error: "exit code 1", Exit: ended}, "UNSPECIFIED"}, // of an earlier attempt
		{&warrenv1.TaskStatus{State: running, Message: "runs, but does not listen on 8080/tcp yet"}, "NOT_LISTENING"},
		{&warrenv1.TaskStatus{State: running, Message: "runs, but is not back on the overlay; trying again: no address left"}, "NOT_ATTACHED"},
		{&warrenv1.TaskStatus{State: running, Message: "runs, but is unhealthy: status 503", Health: ill}, "UNHEALTHY"},
		{&warrenv1.TaskStatus{State: running, Message: "runs, but is not healthy yet: connection refused", Health: early}, "NOT_HEALTHY_YET"},
		{&warrenv1.TaskStatus{State: running, Message: "node n1 is down since 2000-01-01T00:00:03Z; waits for it, as --on-node-loss says"}, "NODE_DOWN"},

		{&warrenv1.TaskStatus{State: failed, Error: "killed by signal 9 (SIGKILL)", Exit: ended}, "PROGRAM_EXITED"},
		{&warrenv1.TaskStatus{State: failed, Error: "out of memory: the node had none left", Exit: &warrenv1.TaskExit{OomKilled: true}}, "OUT_OF_MEMORY"},
		{&warrenv1.TaskStatus{State: failed, Error: "the program ended unseen: its container was gone when the runtime could be asked again", Exit: ended}, "END_UNSEEN"},
		{&warrenv1.TaskStatus{State: lost, Error: "node n1 is down since 2000-01-01T00:01:00Z"}, "NODE_DOWN"},
	} {
		r := reason.Of(c.status)
		if codeOf(r) != c.want || r != nil && reason.Text(r) == "" {
			t.Errorf("%v: got %s (%s), want %s", c.status, codeOf(r), reason.Text(r), c.want)
		}
	}
}

// While a released manager is the leader, it writes new texts but keeps the old reasons, because it
// does not know the field `reason`. Then the old reason must be ignored.
func TestOldReasonIgnoredIfStatusTextIsNewer(t *testing.T) {
	waits := &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NO_NODE_FITS}
	silent := &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING}
	for _, c := range []struct {
		status *warrenv1.TaskStatus
		want   string
	}{
		{&warrenv1.TaskStatus{State: pending, Message: "no node fits", Reason: waits}, "NO_NODE_FITS"},
		{&warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_ASSIGNED, Message: "no other node fits than n1", Reason: waits}, "UNSPECIFIED"},
		{&warrenv1.TaskStatus{State: running, Reason: silent}, "UNSPECIFIED"},
		{&warrenv1.TaskStatus{State: running, Message: "does not listen", Reason: silent}, "NOT_LISTENING"},
		{&warrenv1.TaskStatus{State: lost, Error: "node n1 is down since 2000-01-01T00:01:00Z", Reason: silent}, "NODE_DOWN"},
	} {
		if got := codeOf(reason.Of(c.status)); got != c.want {
			t.Errorf("%v: got %s, want %s", c.status, got, c.want)
		}
	}
}

func TestReasonFromIncidentOfFirstRelease(t *testing.T) {
	const noShell = `unhealthy: 2 probes in a row failed, the last: OCI runtime exec failed: exec failed: exec: "/bin/sh": stat /bin/sh: no such file or directory`
	r := reason.OfIncident(&warrenv1.Incident{Kind: warrenv1.IncidentKind_INCIDENT_KIND_UNHEALTHY, Message: noShell})
	if !strings.HasPrefix(r.GetText(), "2 probes in a row failed") || r.GetHealth().GetMissingProgram() != "/bin/sh" {
		t.Errorf("got %v", r)
	}
	r = reason.OfHealth(&warrenv1.TaskHealth{Output: "GET /: status 503"})
	if r.GetText() != "GET /: status 503" || r.GetHealth().GetMissingProgram() != "" {
		t.Errorf("got %v", r)
	}
}

func TestReasonFromRolloutOfFirstRelease(t *testing.T) {
	for message, want := range map[string]string{
		"":               "UNSPECIFIED ",
		"paused by anna": "ROLLOUT_PAUSED paused by anna",
		"going back from revision 3: 1 of 5 slots failed: web.1: exit code 1":           "ROLLOUT_TASKS_FAILED 1 of 5 slots failed: web.1: exit code 1",
		"no task was found good for 10m0s: web.1 is preparing":                          "ROLLOUT_DEADLINE no task was found good for 10m0s: web.1 is preparing",
		"every new task is good: promote it to send them the connections":               "ROLLOUT_WAITS every new task is good: promote it to send them the connections",
		"10 % of the connections go to revision 2 and all is well: promote it to go on": "ROLLOUT_WAITS 10 % of the connections go to revision 2 and all is well: promote it to go on",
		"given up for revision 3 by ann":                                                "ROLLOUT_SUPERSEDED given up for revision 3 by ann",
	} {
		r := reason.OfRollout(&warrenv1.Rollout{From: 3, Message: message})
		if got := codeOf(r) + " " + reason.Text(r); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
