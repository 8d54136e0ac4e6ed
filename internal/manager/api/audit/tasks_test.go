package audit_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cuemby/warren/internal/manager/api/audit"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var portainer = caller.Caller{Role: warrenv1.Role_ROLE_OPERATOR, Name: "olga", Task: "t1", TaskService: "portainer"}

func TestAuditRecordsTaskSocketAndLogReceiver(t *testing.T) {
	a := serve(t, portainer, nil)
	request := create("web")
	request.Spec.Task.Container.DockerSocket = warrenv1.DockerSocket_DOCKER_SOCKET_WRITE
	request.Spec.Task.Log = &warrenv1.LogOptions{
		Driver: warrenv1.LogDriver_LOG_DRIVER_LOKI, Options: map[string]string{"loki-url": "https://jo:hunter2@logs.test/hunter3?hunter4"},
	}
	if _, err := a.services.CreateService(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	a.wrote(t, `{"docker_socket":"write","id":"abc","log_receivers":"https://logs.test","name":"olga","object":"web","outcome":"ok",`+
		`"role":"operator","rpc":"ServiceService/CreateService","task":"t1","task_service":"portainer","version":7}`)
}

func TestRefusalsOfTaskCannotFillAuditLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var file lines
		log := audit.New(access.NewRules(), slog.New(slog.DiscardHandler), &file)
		for range 100 {
			log.DockerRefusal(caller.With(t.Context(), portainer), "DELETE /services/web", errors.New("this socket is read-only"))
		}
		got := file.contents(t)
		if len(got) != 20 || !strings.Contains(got[0], `"object":"DELETE /services/web","outcome":"permission_denied"`) {
			t.Errorf("got %d lines: %q", len(got), got)
		}
	})
}
