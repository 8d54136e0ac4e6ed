package alerts

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestAlertWhenAutomaticUpdatesCannotWork(t *testing.T) {
	at := statetest.Epoch.Add(time.Hour)
	store := statetest.New(t, cluster("ops"), statetest.Replicated("web", 0, func(s *warrenv1.Service) {
		s.Spec.AutoUpdate = &warrenv1.AutoUpdate{Level: warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_TAG}
		s.ImageUpdates = &warrenv1.ImageUpdates{
			InstallObstacle: &warrenv1.UpdateObstacle{Code: warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_WINDOW},
			CheckObstacle: &warrenv1.UpdateObstacle{
				Code: warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_REGISTRY_FAILED, Image: "app:1", Text: "status 502", AlertAt: timestamppb.New(at),
			},
		}
	}))
	if found := newFinder(store.Snapshot(), statetest.Epoch, memory{}).find(serviceKey + "/web"); len(found.problems) > 0 || !found.next.Equal(at) {
		t.Errorf("at first: %v, next look at %v", found.problems, found.next)
	}
	if alerts := run(t, store, at); len(alerts) != 1 || !strings.HasSuffix(alerts[0].GetProblem(), "app:1 cannot be checked: status 502") {
		t.Errorf("after an hour: %v", alerts)
	}
}
