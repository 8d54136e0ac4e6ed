package specs_test

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestOtherRevisionsKeepReplacedPorts(t *testing.T) {
	change := func(before *warrenv1.Service, revision uint64, spec *warrenv1.ServiceSpec, want string) *warrenv1.Service {
		t.Helper()
		var stored []*warrenv1.Revision
		for number := range max(before.GetRevision(), before.GetLastRevision()) {
			stored = append(stored, &warrenv1.Revision{Number: number + 1})
		}
		after := &warrenv1.Service{Revision: revision, LastRevision: max(before.GetLastRevision(), revision), Spec: spec}
		after.RevisionPorts = specs.RevisionPorts(before, after, slices.Values(stored))
		expected := &warrenv1.Service{}
		if err := prototext.Unmarshal([]byte(want), expected); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(expected.GetRevisionPorts(), after.GetRevisionPorts(), protocmp.Transform()); diff != "" {
			t.Errorf("revision %d: %s", revision, diff)
		}
		return after
	}
	one := &warrenv1.Service{Revision: 1, LastRevision: 1, Spec: parse(t, `endpoint { ports { published: 8000 target: 80 } }
		routes { host: "a.test" } routes { host: "b.test" path: "/v1/" port: 81 }`)}
	two := change(one, 2, parse(t, `endpoint { ports { published: 8000 target: 8080 } }
		routes { host: "a.test" } routes { host: "b.test" path: "/v1" port: 81 }`), `
		revision_ports { revision: 1 ports { protocol: PROTOCOL_TCP published: 8000 target: 80 } routes { host: "a.test" port: 80 } }`)
	three := change(two, 3, parse(t, `endpoint { ports { published: 8000 target: 9090 } }
		routes { host: "a.test" port: 9090 } routes { host: "b.test" path: "/v1" port: 82 }`), `
		revision_ports { revision: 1 ports { protocol: PROTOCOL_TCP published: 8000 target: 80 }
			routes { host: "a.test" port: 80 } routes { host: "b.test" path: "/v1" port: 81 } }
		revision_ports { revision: 2 ports { protocol: PROTOCOL_TCP published: 8000 target: 8080 }
			routes { host: "a.test" port: 8080 } routes { host: "b.test" path: "/v1" port: 81 } }`)

	restored := proto.CloneOf(three.GetSpec())
	specs.RestorePorts(restored, three, 1)
	if got := restored.GetRoutes(); restored.GetEndpoint().GetPorts()[0].GetTarget() != 80 || got[0].GetPort() != 80 || got[1].GetPort() != 81 {
		t.Errorf("the rollback to revision 1 restores %v", restored)
	}
	change(three, 1, restored, `
		revision_ports { revision: 2 ports { protocol: PROTOCOL_TCP published: 8000 target: 8080 }
			routes { host: "a.test" port: 8080 } routes { host: "b.test" path: "/v1" port: 81 } }
		revision_ports { revision: 3 ports { protocol: PROTOCOL_TCP published: 8000 target: 9090 }
			routes { host: "a.test" port: 9090 } routes { host: "b.test" path: "/v1" port: 82 } }`)

	// The port of this route follows the published port, so the route needs none of its own.
	restored = proto.CloneOf(two.GetSpec())
	specs.RestorePorts(restored, two, 1)
	if restored.GetEndpoint().GetPorts()[0].GetTarget() != 80 || restored.GetRoutes()[0].GetPort() != 0 {
		t.Errorf("the rollback from revision 2 restores %v", restored)
	}
	change(one, 2, one.GetSpec(), "")
}
