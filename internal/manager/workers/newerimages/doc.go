// Package newerimages finds out whether there are newer images than those that services run.
//
// Start with Checker.examine, which compares the image of one service with what its registry has.
// Only the leader asks registries: at once if a user wants to know it (List), and every quarter of an
// hour for services with automatic updates (Worker). The worker writes newer images to the state. The
// autoupdate loop then decides when they are installed.
//
// A check costs one HEAD request for the tag, and one list of tags if the tag contains a version.
// Once for each image, it also reads when the image was built, and for which platforms.
package newerimages
