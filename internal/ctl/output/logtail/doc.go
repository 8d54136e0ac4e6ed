// Package logtail prints the output of tasks.
//
// The package formats lines (task, time, colour), joins lines that arrive in pieces, and sends the
// tasks' standard output and standard error to those of warrenctl. It also resumes a followed
// stream that broke: it requests the output of each task from the last received line and drops
// lines that were already printed, so that no line is printed twice or lost. It does not decide
// which output to print.
//
// Start reading at Run. Resumer contains the rules for resuming.
package logtail
