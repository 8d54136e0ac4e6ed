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

// withoutSecrets cleans a text that may quote a container's logs, which follow the first colon. It looks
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
	return head + ": " + h.hideSecrets(s, maps.Keys(secrets), quoted)
}

// hideSecrets replaces the lines and values of secrets in a text.
func (h *History) hideSecrets(s state.Snapshot, secrets iter.Seq[*warrenv1.Secret], text string) string {
	masked := []byte(text)
	for secret := range secrets {
		for _, version := range secret.GetVersions() {
			value, err := h.Secret(s, secret.GetMeta().GetId(), version.GetNumber())
			if err != nil {
				return hidden
			}
			for line := range strings.Lines(string(value)) {
				assigned := line[strings.IndexAny(line, "=:")+1:] // as in PASSWORD=value
				mask(masked, text, strings.TrimSpace(line))
				mask(masked, text, strings.Trim(assigned, " \t\r\n\"',"))
			}
		}
	}
	return strings.ToValidUTF8(string(masked), hidden)
}

// mask finds a word in a text, and overwrites it in a copy of the text with bytes that are invalid in UTF-8.
// If only the start matches, the word may have been quoted, so the mask reaches to the next space.
func mask(masked []byte, text, word string) {
	for from := 0; len(word) >= minSecret; {
		at := strings.Index(text[from:], word[:min(len(word), secretStart)])
		if at < 0 {
			return
		}
		rest := word
		for from += at; from < len(text) && rest != "" && (text[from] == rest[0] || text[from] != ' '); from++ {
			rest, masked[from] = strings.TrimPrefix(rest, text[from:from+1]), 0xff
		}
	}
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
