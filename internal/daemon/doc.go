// Package daemon contains what the processes of all daemons need. Its subpackages read their settings,
// write their logs, metrics and traces, and guard the format of their data.
//
//   - ListenUnix opens a socket for the machine's administrators. Its mode keeps all other users out.
//   - WithProfiles serves Go's profiles. Serve them only on unix sockets, because they show what a
//     process has in its memory.
//   - FeedWatchdog makes systemd restart a daemon that hangs. It pings systemd only after the daemon has
//     answered a normal call: a simple timer would continue even if a lock blocked all answers.
//   - PaceGC collects garbage more rarely while a daemon is busy, and keeps an idle daemon's heap small.
//   - MachineID lets the managers find out which agent and which manager share a machine.
package daemon
