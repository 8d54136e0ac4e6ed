package condition

import (
	"cmp"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxQuoteBytes limits the text that one line quotes from a program or a node.
const maxQuoteBytes = 300

// NodeName returns a node's hostname, or its id if the hostname is unknown.
func (s Judge) NodeName(id string) string {
	return cmp.Or(s.Hostname(id), id)
}

// TaskName returns a task's name, such as web.3.
func (s Judge) TaskName(t *warrenv1.Task) string {
	return lifecycle.Name(t, s.NodeName(t.GetNodeId()))
}

// Time returns a time as text. It omits the date if the date is today.
func (s Judge) Time(t *timestamppb.Timestamp) string {
	when := t.AsTime().UTC()
	if when.Format(time.DateOnly) == s.now.UTC().Format(time.DateOnly) {
		return when.Format("15:04:05 UTC")
	}
	return texts.Time(when)
}

// since(time) returns " since TIME", or an empty string if the time is unknown.
func (s Judge) since(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return " since " + s.Time(t)
}

// firstLine returns the first line of a text, without empty lines before it.
func firstLine(text string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(text), "\n")
	return bounded(line)
}

// lastLine returns the last line of a text, without empty lines after it.
func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return bounded(text[strings.LastIndexByte(text, '\n')+1:])
}

func bounded(line string) string {
	line = strings.TrimSpace(texts.Clean(line, false))
	if len(line) > maxQuoteBytes {
		line = strings.ToValidUTF8(line[:maxQuoteBytes], "") + "…"
	}
	return line
}

// reasonSuffix returns ": TEXT", or an empty string if there is no text.
func reasonSuffix(text string) string {
	if text == "" {
		return ""
	}
	return ": " + text
}

// by(user) returns " by USER", or an empty string if the user is unknown.
func by(who string) string {
	if who == "" {
		return ""
	}
	return " by " + who
}

// shortDigestsInText shortens the digests in a remedy, except those in its commands, which need them.
func shortDigestsInText(remedy string) string {
	if !strings.Contains(remedy, "sha256:") {
		return remedy
	}
	parts := strings.Split(remedy, "`")
	for i := 0; i < len(parts); i += 2 {
		parts[i] = texts.ShortDigests(parts[i])
	}
	return strings.Join(parts, "`")
}

// Verb returns "is down", "is degraded" or "has failed".
func Verb(is warrenv1.ConditionState) string {
	if is == Failed {
		return "has failed"
	}
	return "is " + texts.Enum(is)
}
