package logforward

import "testing"

func TestJournalFieldsOfAttributesAreNotReserved(t *testing.T) {
	for name, want := range map[string]string{
		"com.example.team":     "COM_EXAMPLE_TEAM",
		"unit.price":           "UNIT_PRICE",
		"OBJECT_SYSTEMD_UNIT":  "LABEL_OBJECT_SYSTEMD_UNIT",
		"_object.systemd-unit": "LABEL_OBJECT_SYSTEMD_UNIT",
		"unit":                 "LABEL_UNIT",
		"SYSLOG_IDENTIFIER":    "LABEL_SYSLOG_IDENTIFIER",
		"container_name":       "LABEL_CONTAINER_NAME",
		"2fa":                  "LABEL_2FA",
		"message":              "LABEL_MESSAGE",
	} {
		if got := attributeField(name); got != want {
			t.Errorf("%s becomes %s, want %s", name, got, want)
		}
	}
}
