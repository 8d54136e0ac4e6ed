package compose

import (
	"cmp"
	"fmt"
	"path"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/mattn/go-shellwords"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// backupKeys maps the keys about backups below x-warren of a service to the fields of ServiceBackup.
var backupKeys = map[string]string{
	"backup-command": "command", "restore-command": "restore_command", "backup-volumes": "command_mounts",
	"rehearsal-check": "rehearsal_check", "rehearsal-empty": "rehearsal_empty", "needs-outside": "needs_outside",
}

// backup converts the settings for backups of the service, of its mounts and of their volumes.
func (s *serviceConverter) backup() {
	for key, field := range backupKeys {
		field = s.path + ".backup." + field
		s.stack.fields[field], s.stack.keys[field] = s.at.near("x-warren", key), "x-warren."+key
	}
	b := &warrenv1.ServiceBackup{Command: s.backupWords("backup-command"), RestoreCommand: s.backupWords("restore-command")}
	names, found := s.backupWords("backup-volumes"), map[string]bool{}
	for _, v := range s.from.Volumes {
		written, _ := v.Extensions[pathKey].(string)
		replaced := false
		for _, name := range names {
			if source := cmp.Or(written, v.Source); source != "" && sameSource(name, source) {
				found[name], replaced = true, true
			}
		}
		way := s.backupWay(s.at.at("volumes").item(v.Target), v.Extensions)
		if way == "" && v.Type == types.VolumeTypeVolume {
			way = s.backupWay(s.root.near("volumes", v.Source, "x-warren", "backup"), s.stack.project.Volumes[v.Source].Extensions)
		}
		switch {
		case replaced:
			b.CommandMounts = append(b.CommandMounts, v.Target)
		case way == "files":
			b.FileMounts = append(b.FileMounts, v.Target)
		case way == "none":
			b.SkippedMounts = append(b.SkippedMounts, v.Target)
		}
	}
	for _, name := range names {
		if !found[name] {
			s.wrong(s.at.near("x-warren", "backup-volumes"), "x-warren.backup-volumes: the service does not mount %s: "+
				"write the source of one of its volumes, such as pgdata or ./data/db", name)
			return
		}
	}
	b.RehearsalCheck, b.RehearsalEmpty = s.backupSwitch("rehearsal-check"), s.backupSwitch("rehearsal-empty")
	b.NeedsOutside = s.backupSwitch("needs-outside")
	if b.GetRehearsalCheck() && s.spec.GetReplicated() != nil { // only a rehearsal starts its task
		s.spec.GetReplicated().Replicas, s.stack.Spec.ReplicasInFiles[s.spec.GetName()] = 0, true
		s.spec.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}
	}
	s.spec.Backup = orNil(b)
}

// backupSwitch returns the value of a key below x-warren that is true or false.
func (s *serviceConverter) backupSwitch(key string) bool {
	settings, _ := s.from.Extensions["x-warren"].(map[string]any)
	on, err := strconv.ParseBool(fmt.Sprint(settings[key]))
	if err != nil && settings[key] != nil {
		s.wrong(s.at.near("x-warren", key), "x-warren.%s must be true or false", key)
	}
	return on
}

// sameSource reports whether two texts name the same volume or folder. The volume data is not ./data.
func sameSource(a, b string) bool {
	return path.Clean(a) == path.Clean(b) && strings.HasPrefix(a, ".") == strings.HasPrefix(b, ".")
}

// backupWay returns x-warren.backup of a volume or a mount, or "". A wrong value is no error, because
// earlier versions ignored the key.
func (c *converter) backupWay(at Position, e types.Extensions) string {
	settings, _ := e["x-warren"].(map[string]any)
	value, given := settings["backup"]
	if way, _ := value.(string); !given || way == "files" || way == "none" {
		return way
	}
	c.addNote(Note{Position: at, Key: "backup", Warning: true,
		Text: fmt.Sprintf("backup: %v has no effect: write backup: files or backup: none", value)})
	return ""
}

// backupWords returns the value of a key below x-warren: a list, or a text that is split into words.
func (s *serviceConverter) backupWords(key string) (words []string) {
	settings, _ := s.from.Extensions["x-warren"].(map[string]any)
	at := s.at.near("x-warren", key)
	items, isList := settings[key].([]any)
	if text, isText := settings[key].(string); isText {
		parser := shellwords.NewParser()
		words, err := parser.Parse(text)
		if err != nil || parser.Position >= 0 { // half of a pipeline would save or load the wrong data
			s.wrong(at, "x-warren.%s: %s", key, cmp.Or(commandLine(text), "no shell runs it: write sh -c 'COMMAND'"))
		}
		return words
	} else if !isList && settings[key] != nil {
		items = []any{settings[key]}
	}
	for _, item := range items {
		switch item.(type) {
		case nil, []any, map[string]any:
			s.wrong(at, "x-warren.%s must be a text, or a list of texts", key)
		}
		words = append(words, fmt.Sprint(item))
	}
	return words
}
