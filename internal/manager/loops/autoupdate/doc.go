// Package autoupdate is the control loop that installs newer images: it changes the image of a
// service, and the rollout loop then replaces the tasks as after a change by a user.
//
// Start with decide. Package newerimages finds the images and writes them to Service.image_updates.
// The loop chooses the best of them that is old enough and exists for the nodes on which the tasks run
// (choose.go). It waits for the services in depends_on (order.go), for the window of the service, and
// for the end of other rollouts in the same stack, and records what it waits for. It
// also remembers the images that a service has left for an older one, because the rollout has
// failed or a user has rolled the service back. These are not installed again.
package autoupdate
