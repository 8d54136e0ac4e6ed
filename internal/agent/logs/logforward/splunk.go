package logforward

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/google/uuid"
)

// splunkEvent is an event of Splunk's HTTP Event Collector, in the format of Docker's driver
// (daemon/logger/splunk).
type splunkEvent struct {
	Event      any    `json:"event"`
	Time       string `json:"time"`
	Host       string `json:"host"`
	Source     string `json:"source,omitempty"`
	SourceType string `json:"sourcetype,omitempty"`
	Index      string `json:"index,omitempty"`
}

// splunkLine is the content of an event with the formats inline and json.
type splunkLine struct {
	Line   any               `json:"line"`
	Source string            `json:"source"`
	Tag    string            `json:"tag,omitempty"`
	Attrs  map[string]string `json:"attrs,omitempty"`
}

func openSplunk(r record) (sender, error) {
	secure, err := security(r, "splunk-capath", "", "", r.Options.Bool("splunk-insecureskipverify", false))
	if err != nil {
		return nil, err
	}
	secure.ServerName = r.Options["splunk-caname"]
	w, err := newWeb(strings.TrimSuffix(r.Options["splunk-url"], "/")+"/services/collector/event/1.0", secure, "")
	if err != nil {
		return nil, err
	}
	w.zip, w.level = r.Options.Bool("splunk-gzip", false), r.Options.Int("splunk-gzip-level", gzip.DefaultCompression)
	w.header.Set("Authorization", "Splunk "+r.Options["splunk-token"])
	w.header.Set("Content-Type", "application/json")
	if r.Options.Bool("splunk-index-acknowledgment", false) {
		w.header.Set("X-Splunk-Request-Channel", uuid.NewString())
	}
	w.encode = func(messages []message) ([]byte, error) { return splunkText(r, messages) }
	w.refused = func(status int, answer []byte) bool {
		reason := struct {
			Code int `json:"code"`
		}{}
		// 5: no data, 6: invalid data, 12 and 13: no event, or a blank one. Other codes stand for wrong
		// settings, such as an unknown index
		// (https://help.splunk.com/en/splunk-enterprise/get-started/get-data-in/9.4/get-data-with-http-event-collector/troubleshoot-http-event-collector).
		return status == http.StatusRequestEntityTooLarge ||
			status == http.StatusBadRequest && json.Unmarshal(answer, &reason) == nil && slices.Contains([]int{5, 6, 12, 13}, reason.Code)
	}
	return w, nil
}

func splunkText(r record, messages []message) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	for _, m := range messages {
		event := splunkEvent{
			Time: fmt.Sprintf("%d.%06d", m.at.Unix(), m.at.Nanosecond()/1000), Host: r.Source.Host,
			Source: r.Options["splunk-source"], SourceType: r.Options["splunk-sourcetype"], Index: r.Options["splunk-index"],
		}
		switch format := r.Options["splunk-format"]; {
		case format == "raw" && m.blank():
			continue
		case format == "raw":
			event.Event = splunkPrefix(r.Source) + string(m.text)
		case format == "json" && json.Valid(m.text):
			event.Event = splunkLine{Line: json.RawMessage(m.text), Source: m.stream(), Tag: r.Source.Tag, Attrs: r.Source.Attributes}
		default:
			event.Event = splunkLine{Line: string(m.text), Source: m.stream(), Tag: r.Source.Tag, Attrs: r.Source.Attributes}
		}
		if err := encoder.Encode(event); err != nil {
			return nil, err
		}
	}
	return text.Bytes(), nil
}

// splunkPrefix returns the text before each line with the format raw.
func splunkPrefix(s source) string {
	var words []string
	if s.Tag != "" {
		words = append(words, s.Tag)
	}
	for _, name := range slices.Sorted(maps.Keys(s.Attributes)) {
		words = append(words, name+"="+s.Attributes[name])
	}
	if words == nil {
		return ""
	}
	return strings.Join(words, " ") + " "
}
