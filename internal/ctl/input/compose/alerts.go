package compose

import (
	"fmt"
	"slices"
)

// alertsKey is the key below x-warren with the receivers of messages about problems. At the top of the
// files, it is for all services that do not have the key.
const alertsKey = "alerts"

// topAlerts reads x-warren at the top of the files. It ignores other keys, because files can keep settings
// there that services merge into their own.
func (c *converter) topAlerts() {
	alerts := c.root.at("x-warren", alertsKey)
	if alerts == nil {
		return
	}
	c.receivers = alerts.list()
	if alerts.keys != nil || slices.ContainsFunc(c.receivers, func(e *entry) bool { return !e.isScalar() }) {
		c.problem(alerts.Position, "x-warren.alerts must contain names of receivers, such as alerts: [ops]")
		c.receivers = nil
	}
}

// alerts gives the service the receivers at the top of the files, if it has none.
func (s *serviceConverter) alerts() {
	own, _ := s.from.Extensions["x-warren"].(map[string]any)
	for _, key := range []string{alertsKey, "alert"} {
		if _, has := own[key]; has {
			s.stack.fields[s.path+".alerts"] = s.at.near("x-warren", key)
			return
		}
	}
	for i, receiver := range s.receivers {
		s.spec.Alerts = append(s.spec.Alerts, receiver.text())
		s.stack.fields[fmt.Sprintf("%s.alerts[%d]", s.path, i)] = receiver.Position
	}
}
