package limits_test

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
	"github.com/cuemby/warren/test/simcluster"
)

func TestManagerCountsEntriesFirst(t *testing.T) {
	c, r := simcluster.Start(t), simcluster.NewService("web", "app", 1)
	const steps = 5000
	for range steps {
		r.Spec.Task.PreStart = append(r.Spec.Task.PreStart, &warrenv1.Step{Container: &warrenv1.ContainerSpec{Args: []string{"a"}}})
	}
	allocations, _ := work(t, "refusal", func() {
		const want = "spec.task.pre_start: must have at most 32 entries, but has 5000"
		if _, err := c.Client.Services.CreateService(t.Context(), r); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %.500v, want %q", err, want)
		}
	})
	if allocations > 20*steps { // enough to decode them
		t.Errorf("%.0f allocations for each step", allocations/steps)
	}

	// The audit log also reads the requests of users who may not make them.
	client, body := as(t, viewer), must(proto.Marshal(r))
	allocations, _ = work(t, "refusal of a viewer", func() {
		err := request(client, http.MethodPost, warrenv1connect.ServiceServiceCreateServiceProcedure, binaryRPC, bytes.NewReader(body))
		if !strings.HasPrefix(err.Error(), "403") {
			t.Errorf("got %v", err)
		}
	})
	if allocations > 20*steps {
		t.Errorf("%.0f allocations for each step of a viewer", allocations/steps)
	}
}

func TestComposeCountsEntriesFirst(t *testing.T) {
	for key, entry := range map[string]string{
		"pre_start":   "- command: [a%d]",
		"post_start":  "- command: [a%d]",
		"pre_stop":    "- command: [a%d]",
		"volumes":     "- /srv/a:/a%d",
		"tmpfs":       "- /a%d",
		"environment": "- A%d=a",
		"labels":      "a%d: a",
		"cap_add":     "- A%d",
		"extra_hosts": "- a%d=192.0.2.1",
		"devices":     "- /dev/a%d",
		"sysctls":     "net.a%d: 1",
		"group_add":   `- "%d"`,
		"dns_search":  "- a%d.test",
	} {
		t.Run(key, func(t *testing.T) {
			refuse := func(count int) (allocations, size float64) {
				file := []byte("services:\n  web:\n    image: app\n    " + key + ":\n")
				for i := range count {
					file = fmt.Appendf(file, "      "+entry+"\n", i)
				}
				return work(t, fmt.Sprint(count, " entries"), func() {
					want := fmt.Sprintf("service web: %s: must have at most", key)
					if err := load(t, string(file)); count == 5000 && (err == nil || !strings.Contains(err.Error(), want)) {
						t.Errorf("got %.500v, want %q", err, want)
					}
				})
			}
			refuse(1) // compiles the schema
			fewAllocations, fewSize := refuse(500)
			if allocations, size := refuse(5000); allocations > 13*fewAllocations || size > 13*fewSize {
				t.Errorf("10 times the entries need %.0f times the allocations, and %.0f times the bytes", allocations/fewAllocations, size/fewSize)
			}
		})
	}
}
