package progress

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/output"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

func TestServiceProgressContinuesAfterManagerLoss(t *testing.T) {
	cluster := simcluster.Start(t, "n1")
	var managers []*simcluster.Proxy
	for range 2 {
		p, err := cluster.Open("")
		if err != nil {
			t.Fatal(err)
		}
		managers = append(managers, p)
	}
	mine, err := cluster.NewUser(t.Context(), "ann", warrenv1.Role_ROLE_OPERATOR)
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.New(client.Options{Addrs: []string{managers[0].Addr, managers[1].Addr}, Credentials: mine})
	if err != nil {
		t.Fatal(err)
	}
	meta := cluster.Create(t, "web", "slow", 2).GetMeta()

	// The first output shows that the stream is open. Then its manager stops, and the tasks start
	// to run.
	seen := &watched{says: "0/2 running", then: func() {
		managers[0].Close()
		cluster.Node("n1").Release()
	}}
	s := &output.Streams{Err: output.Stream{Writer: seen}, Now: time.Now}
	err = Follow(t.Context(), c, s, []Target{{Name: "web", ID: meta.GetId(), Version: meta.GetVersion()}}, Limits{Monitor: time.Millisecond, Timeout: 20 * time.Second})
	if err != nil || !strings.Contains(seen.String(), "2/2 running, done") {
		t.Errorf("ended with %v after\n%s", err, seen.String())
	}
	if strings.Contains(seen.String(), "trying again") || managers[1].Calls() == 0 {
		t.Errorf("it was told, or nothing had happened:\n%s", seen.String())
	}
}

// watched is a writer that waits for the text in the field `says`. When this text is written for
// the first time, it calls the function in the field `then`.
type watched struct {
	bytes.Buffer
	says string
	then func()
}

func (w *watched) Write(b []byte) (int, error) {
	if w.then != nil && bytes.Contains(b, []byte(w.says)) {
		w.then()
		w.then = nil
	}
	return w.Buffer.Write(b)
}
