// Package scheduled carries out the runs of schedules that write backups of the cluster or of a
// volume. It runs on the leader.
//
// Start with Worker.Run. The schedules loop decides when a run starts. A Worker finds the started runs
// in the state, writes an encrypted file for each, reads the file back, deletes old backups, and
// records the result in the run. If the leader fails, the next leader repeats the runs that have no
// result. A file that an earlier leader has completed counts then, and all incomplete ones are deleted.
package scheduled
