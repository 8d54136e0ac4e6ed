package logforward

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/model/logdriver"
	"github.com/cuemby/warren/internal/texts"
)

// lokiLabels returns the labels that Grafana's driver for Docker gives to the lines of a container.
func lokiLabels(r record, info logdriver.Info, expand func(template string) (string, error)) (map[string]string, error) {
	labels := map[string]string{"host": r.Source.Host}
	for name, value := range map[string]string{"swarm_service": r.Source.Service, "swarm_stack": r.Source.Stack} {
		if value != "" {
			labels[name] = value
		}
	}
	external := map[string]string{"container_name": "{{.Name}}"}
	if r.Options.Has("loki-external-labels") {
		external = r.Options.Pairs("loki-external-labels")
	}
	for name, text := range external {
		value, err := expand(text)
		if err != nil {
			return nil, fmt.Errorf("loki-external-labels: %w", err)
		}
		labels[name] = value
	}
	maps.Copy(labels, info.ExtraAttributes(lokiName))
	return labels, nil
}

var notInLokiName = regexp.MustCompile(`\W`)

// lokiName returns a name that Loki accepts for a label: letters, digits and underscores. It does not
// begin with a digit, or with the two underscores of Loki's own labels.
func lokiName(name string) string {
	name = notInLokiName.ReplaceAllString(name, "_")
	if name == "" || name[0] <= '9' || strings.HasPrefix(name, "__") {
		return "label_" + name
	}
	return name
}

// lokiStream returns the labels of a task's stream, within Loki's default limits. Each task has its own
// stream, because Loki refuses lines that are much older than the newest line of their stream.
func lokiStream(s source) map[string]string {
	const longestName, longestValue = 1024, 2048
	labels := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(s.Labels)) { // two names can have the same result
		labels[texts.Head(lokiName(name), longestName)] = texts.Head(s.Labels[name], longestValue)
	}
	labels["task_id"] = s.ID
	return labels
}

// openLoki returns a sender for Loki's push API
// (https://grafana.com/docs/loki/latest/reference/loki-http-api/#ingest-logs).
func openLoki(r record) (sender, error) {
	secure, err := security(r, "loki-tls-ca-file", "loki-tls-cert-file", "loki-tls-key-file", r.Options.Bool("loki-tls-insecure-skip-verify", false))
	if err != nil {
		return nil, err
	}
	secure.ServerName = r.Options["loki-tls-server-name"]
	w, err := newWeb(r.Options["loki-url"], secure, r.Options["loki-proxy-url"])
	if err != nil {
		return nil, err
	}
	w.zip, w.timeout = true, r.Options.Duration("loki-timeout", 10*time.Second)
	w.header.Set("Content-Type", "application/json")
	if tenant := r.Options["loki-tenant-id"]; tenant != "" {
		w.header.Set("X-Scope-Orgid", tenant)
	}
	labels := lokiStream(r.Source)
	w.encode = func(messages []message) ([]byte, error) { return lokiText(labels, messages) }
	w.refused = func(status int, _ []byte) bool {
		// Loki's own clients keep the lines only after these answers.
		return status/100 == 4 && status != http.StatusTooManyRequests && status != http.StatusUnauthorized && status != http.StatusForbidden && status != http.StatusNotFound
	}
	return w, nil
}

func lokiText(labels map[string]string, messages []message) ([]byte, error) {
	type stream struct {
		Labels map[string]string `json:"stream"`
		Values [][2]string       `json:"values"`
	}
	streams := map[string]*stream{}
	content := struct {
		Streams []*stream `json:"streams"`
	}{}
	for _, m := range messages {
		if m.blank() {
			continue
		}
		source := m.stream()
		if m.notice {
			source = "warren" // a notice can be much newer than the lines that follow it
		}
		s := streams[source]
		if s == nil {
			s = &stream{Labels: maps.Clone(labels)}
			s.Labels["source"] = source
			streams[source] = s
			content.Streams = append(content.Streams, s)
		}
		s.Values = append(s.Values, [2]string{strconv.FormatInt(m.at.UnixNano(), 10), string(m.text)})
	}
	if content.Streams == nil {
		return nil, nil
	}
	return json.Marshal(content)
}
