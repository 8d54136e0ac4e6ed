// Package dependencies is the control loop that lets the tasks of new services start when the
// services in their depends_on meet the conditions.
//
// Start with decide. The loop only decides when a service may start for the first time. Until then,
// the scheduler places none of its tasks, and this loop writes to each task what it waits for.
// Package progress decides whether a service meets a condition.
package dependencies
