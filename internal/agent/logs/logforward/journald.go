package logforward

import (
	"context"
	"errors"
	"maps"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/journal"
)

// journald writes to the journal of the node.
type journald struct{ record }

func openJournald(r record) (sender, error) {
	if !journal.Enabled() {
		return nil, errors.New("the journal of the node is not available: systemd-journald does not run")
	}
	return journald{r}, nil
}

func (j journald) send(_ context.Context, messages []message) error {
	for _, m := range messages {
		// The fields have the names that Docker uses (daemon/logger/journald).
		fields := map[string]string{
			"CONTAINER_ID": j.Source.ShortID, "CONTAINER_ID_FULL": j.Source.ID, "CONTAINER_NAME": j.Source.Name, "CONTAINER_TAG": j.Source.Tag,
			"IMAGE_NAME": j.Source.Image, "SYSLOG_IDENTIFIER": j.Source.Tag, "SYSLOG_TIMESTAMP": m.at.Format(time.RFC3339Nano),
		}
		for name, value := range j.Source.Attributes {
			fields[attributeField(name)] = value
		}
		delete(fields, "")
		if m.part != nil {
			maps.Copy(fields, map[string]string{
				"CONTAINER_PARTIAL_ID": j.Source.ID + "-" + m.part.id, "CONTAINER_PARTIAL_ORDINAL": strconv.Itoa(m.part.ordinal),
				"CONTAINER_PARTIAL_LAST": strconv.FormatBool(!m.more),
			})
			if m.more {
				fields["CONTAINER_PARTIAL_MESSAGE"] = "true"
			}
		}
		if err := journal.Send(string(m.text), journal.Priority(m.severity()), fields); err != nil {
			return err
		}
	}
	return nil
}

// reservedField matches the fields by which journalctl selects, shows or trusts an entry. With -u, it
// also shows entries with UNIT, OBJECT_SYSTEMD_UNIT and COREDUMP_UNIT if root has written them, as the
// agent does (systemd.journal-fields(7), src/shared/logs-show.c).
var reservedField = regexp.MustCompile(`^(OBJECT_|COREDUMP_|SYSLOG_|CONTAINER_(ID|NAME|TAG|PARTIAL_))|` +
	`^(MESSAGE|MESSAGE_ID|PRIORITY|IMAGE_NAME|(USER_)?(UNIT|INVOCATION_ID))$`)

// attributeField returns the field for a label or a variable. Users choose these names, and must not be
// able to make a line look like one of another unit or container. The journal drops fields whose name begins
// with a digit, or has more than 64 characters.
func attributeField(name string) string {
	field := journalField(name)
	if reservedField.MatchString(field) || field != "" && field[0] <= '9' {
		field = "LABEL_" + field
	}
	return field[:min(len(field), 64)]
}

// journalField returns a name that the journal accepts: upper case letters, digits and underscores, but
// no underscore at the beginning (systemd.journal-fields(7)).
func journalField(name string) string {
	return strings.TrimLeft(strings.Map(func(r rune) rune {
		if r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}, strings.ToUpper(name)), "_")
}

func (journald) stream() *stream { return nil }

func (journald) close() {}
