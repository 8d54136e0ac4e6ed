package notifier

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxText limits the length of a text, in bytes. Longer ones become attachments in ntfy (from 4,096
// bytes), and are hard to read in Slack (from 4,000 characters). Teams refuses more than 28 KB.
const maxText = 3500

// maxTitle limits the length of a problem in a title, in bytes. The text repeats a longer problem.
const maxTitle = 200

// message is what a webhook receives, as JSON.
type message struct {
	Cluster string `json:"cluster"`
	// ClusterID distinguishes clusters with the same name.
	ClusterID string `json:"cluster_id"`
	Alerts    []item `json:"alerts"`
}

// item is one problem in a message.
type item struct {
	Key    string `json:"key"`    // the same for the problem and its solution
	Status string `json:"status"` // problem, solved or test
	Object string `json:"object"` // service, node, schedule, manager or cluster
	Name   string `json:"name"`
	// Problem is one line of text. Remedy and Command are empty for a solved problem.
	Problem  string     `json:"problem"`
	Remedy   string     `json:"remedy,omitempty"`
	Command  string     `json:"command,omitempty"`
	Since    time.Time  `json:"since"`
	SolvedAt *time.Time `json:"solved_at,omitempty"`
	Removed  bool       `json:"removed,omitempty"` // the problem is solved because its object was removed
	// State is degraded, down or failed. It is empty for a solved problem, and if the object still works.
	State    string     `json:"state,omitempty"`
	Affected []affected `json:"affected,omitempty"`

	incident string // PagerDuty's dedup_key
}

// affected is an object that is down or degraded with the object of a problem.
type affected struct {
	Object string `json:"object"` // service or volume
	Name   string `json:"name"`
	State  string `json:"state"`
}

const problem, solved, test = "problem", "solved", "test"

// newMessage describes the alerts.
func newMessage(s state.Snapshot, alerts []*warrenv1.Alert) message {
	m := message{Cluster: s.Cluster().GetSpec().GetName(), ClusterID: s.Cluster().GetMeta().GetId()}
	for _, a := range alerts {
		i := item{
			Key: a.GetKey(), Status: problem, Object: texts.Enum(a.GetObject()), Name: a.GetObjectName(),
			Problem: a.GetProblem(), Since: a.GetSince().AsTime(), incident: cmp.Or(a.GetIncident(), a.GetKey()),
		}
		if a.GetSolvedAt() != nil {
			i.Status, i.SolvedAt, i.Removed = solved, new(a.GetSolvedAt().AsTime()), a.GetRemoved()
		} else {
			i.Command, i.Remedy = a.GetCommand(), a.GetRemedy()
			if a.GetState() != warrenv1.ConditionState_CONDITION_STATE_UNSPECIFIED {
				i.State = texts.Enum(a.GetState())
			}
		}
		for _, o := range a.GetAffected() {
			i.Affected = append(i.Affected, affected{texts.Enum(o.GetObject()), o.GetName(), texts.Enum(o.GetState())})
		}
		m.Alerts = append(m.Alerts, i)
	}
	return m
}

// title returns the message in one line.
func (m *message) title() string {
	if len(m.Alerts) == 1 {
		return fmt.Sprintf("[%s] %s%s", m.Cluster, prefix(m.Alerts[0]), texts.Shorten(m.Alerts[0].Problem, maxTitle))
	}
	var counts []string
	if n := m.count(problem); n > 0 {
		counts = append(counts, texts.Plural(n, "problem"))
	}
	if n := m.count(solved); n > 0 {
		counts = append(counts, fmt.Sprintf("%d solved", n))
	}
	return fmt.Sprintf("[%s] %s", m.Cluster, strings.Join(counts, ", "))
}

// count returns the number of alerts with this status.
func (m *message) count(status string) (n int) {
	for _, a := range m.Alerts {
		if a.Status == status {
			n++
		}
	}
	return n
}

func prefix(i item) string {
	if i.Status == solved {
		return "Solved: "
	}
	return ""
}

// text returns the message in several lines, without the title.
func (m *message) text() string {
	var b strings.Builder
	for n, a := range m.Alerts {
		part := a.text()
		if len(m.Alerts) > 1 || len(a.Problem) > maxTitle {
			part = prefix(a) + a.Problem + "\n" + part
		}
		if n > 0 && b.Len()+len(part) > maxText {
			fmt.Fprintf(&b, "And %d more: `warrenctl alert problems` shows all of them.\n", len(m.Alerts)-n)
			break
		}
		b.WriteString(texts.Shorten(part, maxText))
	}
	return strings.TrimSpace(b.String())
}

// text returns what follows the problem.
func (i item) text() string {
	var b strings.Builder
	switch {
	case i.Status == test:
		b.WriteString("Warren can reach you. Alerts about problems of this cluster will arrive in the same way.\n")
	case i.Removed:
		fmt.Fprintf(&b, "The %s was removed.\n", i.Object)
	case i.SolvedAt != nil:
		fmt.Fprintf(&b, "It lasted %s.\n", i.SolvedAt.Sub(i.Since).Round(time.Second))
	case i.Remedy != "":
		fmt.Fprintf(&b, "Remedy: %s\n", i.Remedy)
	}
	if i.Command != "" {
		fmt.Fprintf(&b, "More: %s\n", i.Command)
	}
	return b.String()
}
