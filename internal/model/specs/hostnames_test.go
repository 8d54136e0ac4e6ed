package specs

import "testing"

// The managers must compute the hostname that the agent gives the container.
func TestHostnameTemplateAgreesWithExpand(t *testing.T) {
	for _, slot := range []uint32{0, 1, 12} {
		names := Names{ServiceID: "s1", ServiceName: "mq", TaskID: "t1", Slot: slot, NodeID: "n1", NodeHostname: "One.example.com", NodeArch: "arm64"}
		for placeholder := range names.values() {
			template := "a-{{." + placeholder + "}}1{{ .Task.Slot }}"
			want, err := names.Expand(template)
			if got := NewHostnameTemplate(template, names).Expand(names); err != nil || got != want {
				t.Errorf("%s in slot %d: got %q, want %q (%v)", template, slot, got, want, err)
			}
		}
	}
}
