package specs

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// placeholder matches the templates that agents replace by values, such as {{.Service.Name}}. Other
// text in braces is not a template and remains unchanged.
var placeholder = regexp.MustCompile(`\{\{\s*\.((?:Service|Task|Node)\.\w+|Node\.Platform\.(?:OS|Architecture))\s*\}\}`)

// firstPlaceholders contains the placeholders that all agents know. The others need an agent with
// AGENT_FEATURE_TEMPLATES.
var firstPlaceholders = []string{"Service.Name", "Task.ID", "Task.Slot", "Node.ID", "Node.Hostname"}

const placeholderHelp = "use .Service.Name, .Task.ID, .Task.Slot, .Node.ID or .Node.Hostname"

// Names has the values for the placeholders in templates.
type Names struct {
	ServiceID    string
	ServiceName  string
	TaskID       string
	Slot         uint32
	NodeID       string
	NodeHostname string
	// NodeArch is the node's processor as Go names it. Empty: the processor of this machine.
	NodeArch string
	// ServiceLabels is set only for templates in secrets and configs.
	ServiceLabels map[string]string
}

// values returns the values of all placeholders. They are those of Docker Swarm
// (https://docs.docker.com/reference/cli/docker/service/create/#create-services-using-templates,
// and template/context.go in swarmkit).
func (n Names) values() map[string]string {
	slot, place := strconv.FormatUint(uint64(n.Slot), 10), n.NodeID
	if n.Slot > 0 {
		place = slot
	}
	architecture := cmp.Or(n.NodeArch, runtime.GOARCH)
	switch architecture { // Docker reports the names of the kernel
	case "amd64":
		architecture = "x86_64"
	case "arm64":
		architecture = "aarch64"
	}
	return map[string]string{
		"Service.ID": n.ServiceID, "Service.Name": n.ServiceName,
		"Task.ID": n.TaskID, "Task.Name": n.ServiceName + "." + place + "." + n.TaskID, "Task.Slot": slot,
		"Node.ID": n.NodeID, "Node.Hostname": n.NodeHostname,
		"Node.Platform.OS": "linux", "Node.Platform.Architecture": architecture,
	}
}

func isPlaceholder(name string) bool {
	_, known := Names{}.values()[name]
	return known
}

// Expand replaces the placeholders in a text. It does not change other text in braces, which may
// have a meaning for the user's program.
func (n Names) Expand(text string) (string, error) {
	if !strings.Contains(text, "{{") {
		return text, nil
	}
	var unknown string
	values := n.values()
	expanded := placeholder.ReplaceAllStringFunc(text, func(match string) string {
		value, known := values[placeholder.FindStringSubmatch(match)[1]]
		if !known {
			unknown = match
		}
		return value
	})
	if unknown != "" {
		return "", fmt.Errorf("the placeholder %s is not known: %s", unknown, placeholderHelp)
	}
	return expanded, nil
}

// usesNewPlaceholders reports whether the settings of a container contain placeholders that older
// agents do not know.
func usesNewPlaceholders(c *warrenv1.ContainerSpec) bool {
	texts := append(slices.Clone(c.GetEnv()), c.GetHostname())
	for _, m := range c.GetMounts() {
		texts = append(texts, m.GetSource(), m.GetTarget())
	}
	return slices.ContainsFunc(texts, func(text string) bool {
		return strings.Contains(text, "{{") && slices.ContainsFunc(placeholder.FindAllStringSubmatch(text, -1), func(match []string) bool {
			return !slices.Contains(firstPlaceholders, match[1])
		})
	})
}
