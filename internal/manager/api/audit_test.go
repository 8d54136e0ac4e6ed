package api_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func TestAuditLogRecordsCallerAndOutcome(t *testing.T) {
	r := ServeTLS(t)
	vera := r.User(warrenv1.Role_ROLE_VIEWER, "vera")
	create := func(c warrenv1connect.ServiceServiceClient, name string) {
		_, _ = c.CreateService(t.Context(), &warrenv1.CreateServiceRequest{Spec: proto.CloneOf(Spec(name))})
	}
	create(warrenv1connect.NewServiceServiceClient(rpc.NewClient(r.Locally(nil), "http://manager")), "web")
	create(warrenv1connect.NewServiceServiceClient(rpc.NewClient(r.Locally(nil), "http://manager")), "Not a name")
	create(warrenv1connect.NewServiceServiceClient(rpc.NewClient(r.OverTLS(vera), r.URL())), "db")
	create(warrenv1connect.NewServiceServiceClient(rpc.NewClient(r.OverTLS(nil), r.URL())), "evil")
	create(warrenv1connect.NewServiceServiceClient(rpc.NewClient(r.OverTLS(foreign(t)), r.URL())), "evil")
	lines := strings.Split(strings.TrimSpace(r.Audit.String()), "\n")
	want := [][]string{
		{`"outcome":"ok"`, `"role":"admin"`, `"local":true`, `"object":"web"`, `"version":`},
		{`"outcome":"invalid_argument"`, `"object":"Not a name"`, "spec.name"},
		{`"outcome":"permission_denied"`, `"role":"viewer","name":"vera","addr":"127.0.0.1:`, `"object":"db"`, "this needs the role operator or admin"},
		{`"outcome":"unauthenticated"`, `"role":"anonymous","addr":"127.0.0.1:`, "no certificate: run warrenctl"},
		{`"outcome":"unauthenticated"`, `"role":"anonymous","addr":"127.0.0.1:`, "not issued by this cluster"},
	}
	if len(lines) != len(want) {
		t.Fatalf("%d lines: %s", len(lines), r.Audit)
	}
	for i, words := range want {
		for _, w := range words {
			if !strings.Contains(lines[i], w) {
				t.Errorf("line %d does not contain %s: %s", i+1, w, lines[i])
			}
		}
	}
}
