package alerts

import (
	"slices"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestOpenAlertOfRemovedReceiverGoesToOthersOnce(t *testing.T) {
	left := []*warrenv1.AlertReceiver{{Name: "ops"}, {Name: "night", OnlyNamed: true}}
	alert := &warrenv1.Alert{Receivers: []string{"dba"}}
	for _, want := range [][]string{{"ops"}, nil} {
		alert.Pending = nil // delivered
		if readdress(left, []string{"ops", "night"}, alert); !slices.Equal(alert.GetPending(), want) {
			t.Errorf("got %q, want %q", alert.GetPending(), want)
		}
	}
}
