package logforward

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/model/logdriver"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// record is what the agent stores about the output that it sends.
type record struct {
	Driver warrenv1.LogDriver `json:"driver"`
	// Spec has the options as the user has written them. They can contain placeholders for secrets.
	Spec logdriver.Options `json:"options,omitempty"`
	// Options are the options with the values of secrets, which must not be written to the disk. They are
	// nil if the node has lost the secrets in a reboot.
	Options logdriver.Options `json:"-"`
	Source  source            `json:"source"`
	// Position is the position up to which the receiver has the output.
	Position logs.Position `json:"position"`
}

// source describes a task to receivers.
type source struct {
	ID      string    `json:"id"` // of the task
	ShortID string    `json:"shortId"`
	Name    string    `json:"name"`
	Service string    `json:"service,omitempty"`
	Stack   string    `json:"stack,omitempty"`
	Host    string    `json:"host"` // name of the node
	Image   string    `json:"image"`
	ImageID string    `json:"imageId,omitempty"`
	Command string    `json:"command,omitempty"`
	Created time.Time `json:"created"`
	// Tag is the result of the template in the option `tag`.
	Tag string `json:"tag,omitempty"`
	// Attributes are the labels and environment variables that the options select.
	Attributes map[string]string `json:"attributes,omitempty"`
	// Labels are the labels for Loki.
	Labels map[string]string `json:"labels,omitempty"`
}

// newRecord completes the templates in the options of the driver.
func newRecord(log *warrenv1.LogOptions, filled logdriver.Options, info logdriver.Info, logger *slog.Logger) (record, error) {
	options := logdriver.Options(log.GetOptions())
	info.Config = options
	if options["container-name"] == "docker" {
		info.ContainerName = logdriver.DockerName(info)
	}
	r := record{Driver: log.GetDriver(), Spec: options, Options: filled, Source: source{
		ID: info.ContainerID, ShortID: info.ID(), Name: info.Name(), Host: info.NodeHostname,
		Service: info.ContainerLabels[logdriver.LabelService], Stack: info.ContainerLabels[logdriver.LabelStack],
		Image: info.ImageName(), ImageID: info.ImageFullID(), Command: info.Command(), Created: info.ContainerCreated,
		Attributes: info.ExtraAttributes(nil),
	}}
	tag, set := options["tag"]
	if !set || tag == "" && r.Driver != warrenv1.LogDriver_LOG_DRIVER_SPLUNK { // only Splunk accepts events without a tag
		tag = "{{.ID}}"
	}
	expand := func(template string) (string, error) {
		text, err := info.Expand(template)
		if errors.Is(err, logdriver.ErrTooMuchWork) { // the service can be older than this limit
			logger.Warn("the id of the task replaces a template in its log options", "task", info.ContainerID, "error", err)
			return info.ID(), nil
		}
		return text, err
	}
	var err error
	if r.Source.Tag, err = expand(tag); err != nil || r.Driver != warrenv1.LogDriver_LOG_DRIVER_LOKI {
		return r, err
	}
	r.Source.Labels, err = lokiLabels(r, info, expand)
	return r, err
}

// file returns the content of the file in an option. If the option contains a secret or a config, this is
// the content. A path must not come from there, because the managers have not seen it.
func (r record) file(option string) ([]byte, error) {
	if len(logdriver.Options{"": r.Spec[option]}.Placeholders()) > 0 {
		return []byte(r.Options[option]), nil
	}
	content, err := os.ReadFile(r.Options[option])
	if err != nil {
		return nil, fmt.Errorf("%s: %w", option, err)
	}
	return content, nil
}
