// Package replicas is the control loop that decides which tasks a service has: which slots exist,
// and that each slot has a task.
//
// Start with decide. A replicated service has one slot for each replica. A global service has one
// slot on each node that its placement allows. The loop creates tasks in slots without a live task,
// with a back-off if tasks fail repeatedly, and removes surplus slots. When a service is removed,
// the loop removes the service's tasks and then deletes the service.
//
// The loop never replaces a live task in a slot that stays; the rollout loop does. It does not
// choose the node of a replicated task; the scheduler does.
package replicas
