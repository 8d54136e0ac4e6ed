// Package content writes and reads what the backup of a stack contains besides its data: services,
// schedules, networks, secrets, configs and sent files.
//
// It never stores the value of a secret that does not belong to the stack. Start with Capture.
package content
