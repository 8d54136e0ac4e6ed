// Package terminal connects the user with a program that runs in a task: with a terminal, or with
// piped input and output, which pass without a changed byte.
//
// Start with Exec and Attach. Both end when the program ends, and return its exit code as a
// *failure.ExitError. While the program uses the user's terminal, the terminal is in raw mode: it
// sends each key to the program, also Ctrl-C. The package restores the terminal after every end,
// also if the connection is lost while a program such as vi controls the whole screen.
package terminal
