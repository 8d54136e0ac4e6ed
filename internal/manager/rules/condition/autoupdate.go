package condition

import (
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// autoUpdateCauses adds what delays or prevents the automatic updates of a service.
func (s Judge) autoUpdateCauses(all *causes, service *warrenv1.Service) {
	for _, o := range specs.UpdateObstacles(service) {
		c := cause{rank: inProgress, key: o.GetCode().String()}
		if o.GetAlertAt() != nil {
			c.rank = surroundings
		}
		c.message, c.remedy = reason.UpdateObstacle(o, service.GetSpec().GetName())
		c.message = "automatic updates: " + c.message
		all.add(c)
	}
}
