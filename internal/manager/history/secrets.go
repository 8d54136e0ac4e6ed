package history

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	hidden = "[hidden]"
	// Shorter values than minSecret would match usual words. Longer ones are recognized by their first
	// secretStart bytes, because a quoted line may have been shortened.
	minSecret   = 6
	secretStart = 12
)

// withoutSecrets shortens a text that may quote a container's logs, which follow the first colon. It looks
// only for the secrets of the entry's own services: otherwise, a user could test guesses of other secrets.
func (h *History) withoutSecrets(s state.Snapshot, about *warrenv1.HistoryEntry, text string) string {
	head, quoted, found := strings.Cut(text, ": ")
	if !found {
		return text
	}
	templates := []*warrenv1.TaskSpec{s.Schedule(about.GetService()).GetSpec().GetJob().GetTask()}
	services := []*warrenv1.Service{s.ServiceByName(about.GetService())}
	stack := cmp.Or(about.GetStack(), s.Schedule(about.GetService()).GetSpec().GetRehearsal().GetStack(),
		s.Schedule(about.GetService()).GetSpec().GetStackBackup().GetStack())
	if services[0] == nil && stack != "" {
		services = slices.DeleteFunc(slices.Collect(s.Services()), func(o *warrenv1.Service) bool { return scope.StackOf(o.GetSpec()) != stack })
	}
	for _, service := range services {
		for r := range s.Revisions(cmp.Or(service.GetMeta().GetId(), "none")) {
			templates = append(templates, r.GetTask())
		}
	}
	secrets := map[*warrenv1.Secret]bool{}
	for _, t := range templates {
		for _, use := range t.GetContainer().GetSecrets() {
			if kind := use.GetKind(); kind != specs.FilesKind && kind != warrenv1.SecretKind_SECRET_KIND_CONFIG {
				secrets[s.Secret(specs.SecretID(kind, use.GetName()))] = true
			}
		}
	}
	return head + ": " + h.cutAtSecret(s, maps.Keys(secrets), quoted)
}

// cutAtSecret returns the text up to the first line or value of a secret in it.
func (h *History) cutAtSecret(s state.Snapshot, secrets iter.Seq[*warrenv1.Secret], text string) string {
	end := len(text)
	for secret := range secrets {
		for _, version := range secret.GetVersions() {
			value, err := h.Secret(s, secret.GetMeta().GetId(), version.GetNumber())
			if err != nil {
				return hidden
			}
			for line := range strings.Lines(string(value)) {
				assigned := line[strings.IndexAny(line, "=:")+1:] // as in PASSWORD=value
				for _, word := range []string{strings.TrimSpace(line), strings.Trim(assigned, " \t\r\n\"',")} {
					if at := strings.Index(text, word[:min(len(word), secretStart)]); at >= 0 && len(word) >= minSecret {
						end = min(end, at)
					}
				}
			}
		}
	}
	if end == len(text) {
		return text
	}
	return strings.ToValidUTF8(text[:end], "") + hidden
}

// withoutValues hides the values of environment variables in a diff. They often are passwords, and the history
// keeps them much longer than the state does.
func withoutValues(diff []string) (lines []string) {
	section, entries := -1, -1 // the indentation of `environment:`, and of its entries
	for _, line := range diff {
		text := strings.TrimLeft(line[1:], " ")
		depth := len(line) - len(text)
		if section < 0 || depth <= section {
			section, entries = -1, -1
			if strings.TrimPrefix(text, "- ") == "environment:" {
				section = depth
			}
			lines = append(lines, line)
			continue
		}
		if entries < 0 {
			entries = depth
		}
		if depth == entries { // deeper lines continue a value
			lines = append(lines, line[:depth+strings.IndexAny(text, "=:")+1]+" "+hidden)
		}
	}
	return lines
}
