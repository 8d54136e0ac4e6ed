package admission

import (
	"fmt"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// taken returns the error for a port or route that another service has. `release` is the remedy that
// takes it from there.
func taken(by *warrenv1.Service, conflict, instead, release string) error {
	e := refusal.Errorf(refusal.Exists, "%s: %s, or %s", conflict, instead, release)
	e.Taken = &refusal.Taken{Conflict: conflict, Instead: instead, Holder: by}
	return e
}

// problems collects the mistakes in a spec.
type problems []reason.Problem

// add adds a mistake. `field` is the path of the field in the spec; it may be empty.
func (p *problems) add(rule, field, format string, args ...any) {
	if field != "" {
		field = "spec." + field
	}
	*p = append(*p, reason.Problem{Rule: rule, Field: field, Message: fmt.Sprintf(format, args...)})
}

// err returns an error that contains all mistakes, or nil if there are none.
func (p problems) err() error {
	if len(p) == 0 {
		return nil
	}
	return refusal.Invalid(p...)
}
