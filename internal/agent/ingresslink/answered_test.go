package ingresslink

import (
	"maps"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestAnsweredRequestsCounted(t *testing.T) {
	h := &Hub{answered: map[string]Answered{}, services: map[string]*warrenv1.WebService{"shop": {}}}
	h.writeAccess(&warrenv1.AccessLines{Lines: []*warrenv1.AccessLine{
		{ServiceId: "shop", Line: []byte(`{"uri":"/","status":200}`)},
		{ServiceId: "shop", Line: []byte(`{"uri":"/","status":503}`)},
		{ServiceId: "shop", Line: []byte(`{"uri":"/,\"status\":500","status":404}`)},
		{ServiceId: "removed", Line: []byte(`{"uri":"/","status":200}`)},
	}})
	if got, want := h.AnsweredRequests(), (map[string]Answered{"shop": {All: 3, Errors: 1}}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
