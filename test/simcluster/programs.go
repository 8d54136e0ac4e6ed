package simcluster

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/agent/tasks/exec"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// programs simulates the programs that users run in the tasks of a node:
//
//	echo WORD…   print the words
//	exit N       end with this exit code
//	cat          print the input; without a command, the shell does the same
//	settings     print with which settings the program was started
type programs struct{ *exec.Server }

// Exec implements session.Exec.
func (programs) Exec(ctx context.Context, p *warrenv1.ExecPurpose, stream exec.Stream) error {
	start := p.GetStart()
	send := func(m *warrenv1.ProgramOutput) error {
		return stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Program{Program: m}})
	}
	words := append(start.GetCommand(), "")
	if !slices.Contains([]string{"echo", "exit", "cat", "settings", ""}, words[0]) {
		return send(&warrenv1.ProgramOutput{Ended: &warrenv1.ProgramEnded{Code: 127, Problem: fmt.Sprintf("there is no program %q", words[0])}})
	}
	if err := send(&warrenv1.ProgramOutput{Started: &warrenv1.ProgramStarted{}}); err != nil {
		return err
	}
	var text string
	var code int
	switch words[0] {
	case "echo":
		text = strings.Join(words[1:len(words)-1], " ") + "\n"
	case "exit":
		code, _ = strconv.Atoi(words[1])
	case "settings":
		text = fmt.Sprintf("user=%s workdir=%s env=%s image=%s stdin=%t terminal=%t\n",
			start.GetUser(), start.GetWorkdir(), strings.Join(start.GetEnv(), ","), start.GetDebugImage(), start.GetStdin(), start.GetTerminal() != nil)
	case "cat", "":
		var input strings.Builder
		for ended := !start.GetStdin(); !ended; {
			m, err := stream.Receive(ctx)
			if err != nil {
				return err
			}
			input.Write(m.GetInput().GetData())
			ended = m.GetInput().GetEnd()
		}
		text = input.String()
	}
	if err := send(&warrenv1.ProgramOutput{Stdout: []byte(text)}); err != nil {
		return err
	}
	return send(&warrenv1.ProgramOutput{Ended: &warrenv1.ProgramEnded{Code: uint32(code)}})
}

// Attach implements session.Exec. If a task waits until a user attaches to it, its program then
// prints its arguments and its input, and ends with exit code 3. Other programs print nothing and
// end at once.
func (p programs) Attach(ctx context.Context, a *warrenv1.AttachPurpose, stream exec.Stream) error {
	send := func(m *warrenv1.ProgramOutput) error {
		return stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Program{Program: m}})
	}
	user, text, code := p.Claim(a.GetTaskId()), "", uint32(0)
	if user != nil {
		defer user.Leave(true)
		for _, t := range p.Tasks() {
			if t.ID == a.GetTaskId() {
				text, code = strings.Join(t.Spec.GetContainer().GetArgs(), " ")+"\n", 3
			}
		}
		if err := user.Start(ctx); err != nil {
			return err
		}
	}
	if err := send(&warrenv1.ProgramOutput{Started: &warrenv1.ProgramStarted{}}); err != nil {
		return err
	}
	var input strings.Builder
	for ended := !a.GetStart().GetStdin(); !ended; {
		m, err := stream.Receive(ctx)
		if err != nil {
			return err
		}
		input.Write(m.GetInput().GetData())
		ended = m.GetInput().GetEnd()
	}
	if err := send(&warrenv1.ProgramOutput{Stdout: []byte(text + input.String())}); err != nil {
		return err
	}
	return send(&warrenv1.ProgramOutput{Ended: &warrenv1.ProgramEnded{Code: code}})
}
