package alerts

import (
	"time"

	"github.com/cuemby/warren/internal/reason"
	"github.com/cuemby/warren/internal/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// autoUpdateProblems returns an alert if the automatic updates of a service cannot work, or else when an
// obstacle will have lasted too long.
func autoUpdateProblems(service *warrenv1.Service, now time.Time) (found []*warrenv1.Alert, next time.Time) {
	for _, o := range specs.UpdateObstacles(service) {
		switch at := o.GetAlertAt(); {
		case at == nil:
		case now.Before(at.AsTime()):
			next = times.Earlier(next, at.AsTime())
		default:
			id, name := service.GetMeta().GetId(), service.GetSpec().GetName()
			problem, remedy := reason.UpdateObstacle(o, name)
			return []*warrenv1.Alert{{
				Key: serviceKey + "/" + id + "/auto-update", Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, ObjectId: id, ObjectName: name,
				Problem: "the automatic updates of service " + name + " do not work" + because(problem), Remedy: remedy,
				Receivers: service.GetSpec().GetAlerts(),
			}}, time.Time{}
		}
	}
	return nil, next
}
