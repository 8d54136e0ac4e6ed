package clusterspec

import (
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/rpc/outbound"
)

// checkTrustedCAs checks that each entry is one certificate. All users can read the entries, so they must
// not also contain a key.
func checkTrustedCAs(entries []string) (broken []reason.Problem) {
	for i, text := range entries {
		at := fmt.Sprintf("spec.trusted_cas[%d]", i)
		if _, err := outbound.ParseCAs([]byte(text)); err != nil {
			broken = append(broken, reason.NewProblem("trusted_cas", err.Error(), at))
		} else if strings.Count(text, "-----BEGIN ") != 1 {
			broken = append(broken, reason.NewProblem("trusted_cas", "must be one certificate as PEM, and nothing else", at))
		}
	}
	return broken
}
