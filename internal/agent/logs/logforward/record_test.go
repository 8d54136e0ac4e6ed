package logforward

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/model/logdriver"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestStoredTemplateAboveLimitDoesNotRejectTask(t *testing.T) {
	template := `{{$a := "0123456789"}}` + strings.Repeat("{{$a = print $a $a}}", 20) + "{{truncate $a 4}}"
	options := map[string]string{"tag": template, "loki-external-labels": "name=" + template}
	var logged strings.Builder
	r, err := newRecord(&warrenv1.LogOptions{Driver: warrenv1.LogDriver_LOG_DRIVER_LOKI, Options: options}, options,
		logdriver.Info{ContainerID: "t1"}, slog.New(slog.NewTextHandler(&logged, nil)))
	if err != nil || r.Source.Tag != "t1" || r.Source.Labels["name"] != "t1" || !strings.Contains(logged.String(), "the limit is 1 MiB") {
		t.Errorf("got %+v, %v, and the log %q", r.Source, err, logged.String())
	}
}
