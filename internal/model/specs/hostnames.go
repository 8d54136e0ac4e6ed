package specs

import (
	"math"
	"regexp"
	"strconv"
	"strings"
)

// HostnameTemplate is a container's hostname with placeholders, for one service. It expands the
// template much faster than Names.Expand, because the managers do this for each task and each node.
type HostnameTemplate struct {
	// text contains the characters below in place of the values that differ between tasks.
	text string
}

// Hostnames cannot contain these characters.
const (
	slotMark         = "\x01"
	taskIDMark       = "\x02"
	nodeIDMark       = "\x03"
	nodeHostnameMark = "\x04"
)

// NewHostnameTemplate returns the template for the tasks of a service. Of `names`, it uses the service,
// the node's processor, and whether the slot is 0. An invalid template gives empty hostnames.
func NewHostnameTemplate(template string, names Names) HostnameTemplate {
	names.TaskID, names.NodeID, names.NodeHostname = taskIDMark, nodeIDMark, nodeHostnameMark
	if names.Slot > 0 {
		names.Slot = math.MaxUint32
	}
	text, _ := names.Expand(template)
	return HostnameTemplate{strings.ReplaceAll(text, strconv.FormatUint(math.MaxUint32, 10), slotMark)}
}

// Expand returns the hostname of a task.
func (h HostnameTemplate) Expand(names Names) string {
	text := strings.ReplaceAll(h.text, slotMark, strconv.FormatUint(uint64(names.Slot), 10))
	text = strings.ReplaceAll(text, taskIDMark, names.TaskID)
	text = strings.ReplaceAll(text, nodeIDMark, names.NodeID)
	return strings.ReplaceAll(text, nodeHostnameMark, names.NodeHostname)
}

// Pattern returns an expression that matches the hostnames of all slots and nodes in lower case, and
// their parts before the first dot. Its groups capture what stands for a node's id or hostname. It
// matches no name that contains a task's id, because no later task has such a name.
func (h HostnameTemplate) Pattern() (*regexp.Regexp, error) {
	whole := strings.ToLower(h.text)
	short, _, _ := strings.Cut(whole, ".")
	marks := strings.NewReplacer(slotMark, `[0-9]+`, nodeIDMark, `(.+)`, nodeHostnameMark, `(.+)`)
	return regexp.Compile("^(?:" + marks.Replace(regexp.QuoteMeta(whole)+"|"+regexp.QuoteMeta(short)) + ")$")
}
