// Package logging writes the log of a daemon: as text, as JSON, or to systemd's journal with each
// attribute as a separate field (Journal). Level and format can change while the daemon runs. They
// are stored in a Log, and all loggers of this Log use them.
//
// Start with Log.
package logging
