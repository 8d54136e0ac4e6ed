package workload

import (
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Exec is an additional program to run in a container.
type Exec struct {
	Container string
	// Name identifies the program in the container. Only one program with the same name runs at a
	// time. If an agent was killed while the program ran, the program is stopped when the next
	// program with the same name starts.
	Name    string
	Command []string
	// Shell is true if Command is one command line for the image's shell.
	Shell bool
	// Timeout is how long the program may run before it is killed.
	Timeout time.Duration
}

// Execution is the result of an Exec or a Hook.
type Execution struct {
	Code     uint32
	TimedOut bool
	// Problem explains why the program could not be started, if the command or the container is the
	// cause.
	Problem string
	// MissingProgram is the name of the command's program, if the container does not have this
	// program.
	MissingProgram string
	// Output is the last 4 KiB of stdout and stderr together.
	Output string
}

// Hook is a command of post_start or pre_stop.
type Hook struct {
	Container, TaskID string
	// Name identifies the command in the container.
	Name    string
	Command *warrenv1.Hook
	// Spec is the template of the task.
	Spec *warrenv1.TaskSpec
	// Deadline is when the command is killed. Zero means never.
	Deadline time.Time
}
