package view

import (
	"strings"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Git returns the page of `stack follow`.
func Git(status *warrenv1.GitStatus, deployKey string) string {
	var p page
	source := status.GetSource()
	p.say("State", texts.Enum(status.GetState())+": "+status.GetMessage())
	p.say("Remedy", status.GetRemedy())
	p.say("Running", specs.DescribeCommit(status.GetRunning()))
	p.say("Repository", source.GetUrl())
	p.say("Branch", source.GetBranch())
	p.list("Paths", source.GetPaths())
	p.list("Compose files", source.GetComposeFiles())
	p.list("Env files", source.GetEnvFiles())
	p.list("Profiles", source.GetProfiles())
	p.list("Ignored keys", source.GetIgnore())
	p.flag("Prune", source.GetPrune())
	p.say("Host key", source.GetHostKey())
	p.say("Deploy key", deployKey)
	return strings.TrimSuffix(p.String(), "\n")
}

// gitCell returns the column COMMIT of `stack ls`, such as "3f2a9c1 (77b01de failed)".
func gitCell(status *warrenv1.GitStatus) output.Cell {
	running, note := specs.ShortCommit(status.GetRunning()), texts.Enum(status.GetState())
	if status == nil || status.GetState() == warrenv1.GitState_GIT_STATE_DEPLOYED {
		return cell(running)
	}
	if specs.GitIsOpen(status) || status.GetState() == warrenv1.GitState_GIT_STATE_FAILED {
		note = strings.TrimSpace(specs.ShortCommit(status.GetNewest()) + " " + note)
	}
	return output.Cell{Text: strings.TrimSpace(running + " (" + note + ")"), Colour: output.Warning}
}
