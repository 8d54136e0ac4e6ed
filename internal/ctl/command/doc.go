// Package command contains warrenctl's commands. Each command is a struct: its fields are the
// command's flags and arguments, and its method Run executes the command.
//
// A command turns flags into calls and results into output. More complex logic has its own packages
// (specflags, progress, logtail, machines, upgrade, view, output). Commands return errors and never
// end the program. Results go to standard output, everything else to standard error. A command that
// accepts several names processes all of them, and fails at the end if one of them failed.
//
// There is one file for each noun. Start reading at session.go, then service.go.
package command
