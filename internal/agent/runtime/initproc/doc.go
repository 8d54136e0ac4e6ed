// Package initproc is the init program of containers. The agent uses it if a task's template
// requests an init, or if the task receives secrets as environment variables. The program adds
// these variables to the environment and starts the container's own program. As an init it also
// forwards signals to that program, reaps orphans, and exits with that program's exit code.
//
// The agent mounts its own binary into such a container at Path and runs it there. So neither the
// node nor the image needs another program. The agent's main function must therefore call Invoked
// before it does anything else. If Invoked returns true, main must exit with the result of Run.
package initproc
