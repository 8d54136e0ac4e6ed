// Package routehealth finds the routes whose clients get no answers, from the reports of all nodes. It
// writes only Service.outage, and only when an outage begins, changes or ends. No control loop restarts or
// rolls back anything because of this field.
//
// Start with Worker.Run. causes.go finds the bottleneck. docs/design/history.md has the reasons.
package routehealth
