// Package progress shows the progress of services towards the requested state, and reports when
// they have reached it.
//
// The requested state is the state that a command should bring about, such as five running
// replicas. The package watches each service and reopens the stream when the connection breaks. It
// decides when a service has arrived (reached the requested state), is stuck, or has exceeded its
// time limit. It displays the progress: on a terminal as one bar for each service, redrawn in
// place, and elsewhere as one line for each change of state, with progress at most every 10 s. It
// never changes services. Ctrl-C ends only the display, not the operation.
//
// Start reading at Follow, which contains the loop. Tracker makes all decisions and reads no clock.
package progress
