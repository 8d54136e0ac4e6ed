package machines

import (
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/texts"
)

// Plan contains the commands that a dry run would have run, as a shell script with comments. People
// copy its parts into Ansible or cloud-init, so each part also works alone.
type Plan struct {
	text  strings.Builder
	title string
}

// String returns the whole script.
func (p *Plan) String() string { return p.text.String() }

// Here adds commands for this computer.
func (p *Plan) Here(purpose, commands string) { p.add("On this computer", purpose, commands) }

func (p *Plan) add(where, purpose, commands string) {
	if title := fmt.Sprintf("# %s: %s\n", where, purpose); title != p.title {
		if p.title != "" {
			p.text.WriteString("\n")
		}
		p.text.WriteString(title)
		p.title = title
	}
	p.text.WriteString(strings.TrimSpace(commands) + "\n")
}

// Remote returns a command for this computer that runs commands on the machine as root.
func (m *Machine) Remote(commands string) string {
	if m.Target == "" {
		return "(" + commands + ")"
	}
	if m.Sudo {
		commands = "sudo sh -c " + texts.ShellWord(commands)
	}
	return "ssh " + texts.ShellWord(m.Target) + " " + texts.ShellWord(commands)
}

// shellWords returns the words as a part of a shell command.
func shellWords(words []string) string {
	quoted := make([]string, len(words))
	for i, w := range words {
		quoted[i] = texts.ShellWord(w)
	}
	return strings.Join(quoted, " ")
}
