package api_test

import (
	"net/http"
	"strings"
	"testing"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/trust/caller"
)

// Agents pass on the requests of their tasks, which must not have the rights of the agent.
func TestRequestOfTaskRefusedWithoutDockerAPI(t *testing.T) {
	r := ServeTLS(t)
	response, text := r.Send(r.OverTLS(nil), http.MethodPost, "/warren.v1.MembershipService/Renew", []byte("{}"),
		"Content-Type", "application/json", caller.TaskHeader, "t1")
	if response.StatusCode != http.StatusForbidden || !strings.Contains(text, "Docker's API") {
		t.Errorf("got %d %s", response.StatusCode, text)
	}
}
