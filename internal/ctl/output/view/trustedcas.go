package view

import (
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/rpc/outbound"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// trustedCAs returns a line for each private CA that the managers trust.
func trustedCAs(spec *warrenv1.ClusterSpec) (lines []string) {
	for _, text := range spec.GetTrustedCas() {
		cas, _ := outbound.ParseCAs([]byte(text)) // the managers have checked it
		for _, ca := range cas {
			validity := "valid until "
			if time.Now().After(ca.NotAfter) {
				validity = "expired on "
			}
			validity += ca.NotAfter.Format(time.DateOnly)
			lines = append(lines, fmt.Sprintf("%s %s, %s", ca.ID(), output.OneLine(ca.Subject.String()), validity))
		}
	}
	return lines
}
