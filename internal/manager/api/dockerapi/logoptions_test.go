package dockerapi

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestLogOptionsOfLokiPlugin(t *testing.T) {
	got, err := logFromDocker(&swarm.Driver{
		Name: "loki:latest", Options: map[string]string{"loki-url": "http://loki", "cache-max-size": "20m", "cache-max-file": "5"},
	})
	want := &warrenv1.LogOptions{
		Driver: warrenv1.LogDriver_LOG_DRIVER_LOKI, MaxSizeBytes: 20_000_000, MaxFiles: 5, Options: map[string]string{"loki-url": "http://loki"},
	}
	if err != nil || !proto.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}
