package simulation

import (
	"slices"
	"testing"

	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirror/arbiter"
	"github.com/cuemby/warren/internal/model/mirror/reconcile"
)

// Each test in this file removes a safeguard, by falsifying the inputs or outputs of the product's
// code.

// mustFail searches for a history in which the changed code has the given failure, and checks that
// the product's code passes this history.
func mustFail(t *testing.T, changed code, want violation, kinds ...string) {
	t.Helper()
	for _, kind := range kinds {
		if !slices.ContainsFunc(incidents, func(in incident) bool { return in.name == kind }) {
			t.Fatalf("there is no incident %q", kind)
		}
	}
	for seed := range uint64(5000) {
		h := newHistory(seed, kinds...)
		if h.play(newWorld(changed)) != want {
			continue
		}
		switch failure := h.play(newWorld(product)); failure {
		case "":
			t.Logf("seed %d", seed)
			if *traces {
				t.Log("\n" + h.explain(changed, want))
			}
			return
		case stalePeer, bothDisksFail:
		default:
			t.Fatalf("seed %d fails with all rules: %s\n%s", seed, failure, h.explain(product, failure))
		}
	}
	t.Errorf("no history shows that %s", want)
}

// withReports returns code whose managers see falsified reports.
func withReports(falsify func(v arbiter.Volume, node string, r *mirror.Report)) code {
	c := product
	c.decide = func(v arbiter.Volume, w arbiter.World) (arbiter.Volume, arbiter.Step) {
		for i, n := range w.Nodes {
			if n.Report != nil {
				r := *n.Report
				falsify(v, n.ID, &r)
				w.Nodes[i].Report = &r
			}
		}
		return arbiter.Decide(v, w)
	}
	return c
}

// withNode returns code whose daemons use the given function.
func withNode(next func(self string, wanted mirror.Record, r *mirror.Report) reconcile.Action) code {
	c := product
	c.next = next
	return c
}

func TestRule1WriterStaysFrozenUntilPeerIsRemoved(t *testing.T) {
	mustFail(t, withNode(func(self string, wanted mirror.Record, r *mirror.Report) reconcile.Action {
		if r.Frozen && r.Attached() && r.Stored.Writer.Node == self {
			return reconcile.Resume
		}
		return reconcile.Next(self, wanted, r)
	}), lostWrite, "all links are cut")
}

func TestRule1RemovalNeedsTheSurvivorsAnswer(t *testing.T) {
	mustFail(t, withReports(func(v arbiter.Volume, node string, r *mirror.Report) {
		if v.Next == node && v.Formatted {
			r.Stored, r.Link = v.Record, mirror.StandAlone
		}
	}), lostWrite, "disk fails briefly", "daemon freezes", "wrongly marked as down")
}

func TestRule1LastCopyIsNeverRemoved(t *testing.T) {
	c := product
	c.decide = func(v arbiter.Volume, w arbiter.World) (arbiter.Volume, arbiter.Step) {
		r := w.Nodes[v.Writer.Node[0]-'A'].Report
		if v.Stage == mirror.Alone && v.Peer.Node != "" && r != nil && r.Faulty {
			v.Version++
			v.Epoch, v.Writer, v.Peer = v.Version, v.Peer, v.Writer
			return v, arbiter.TakeOver
		}
		return arbiter.Decide(v, w)
	}
	mustFail(t, c, lostWrite, "disk fails", "power cut")
}

func TestRule2OnlyCurrentCopyTakesOver(t *testing.T) {
	c := product
	c.decide = func(v arbiter.Volume, w arbiter.World) (arbiter.Volume, arbiter.Step) {
		if v.Stage == mirror.Joining && v.Formatted && w.Nodes[v.Writer.Node[0]-'A'].Down {
			v.Stage = mirror.Mirrored
			v.Version++
			return v, arbiter.Add
		}
		return arbiter.Decide(v, w)
	}
	mustFail(t, c, lostWrite, "link to the peers is cut", "power cut")
}

func TestRule2CopyAttachedAnewMustMeetTheOther(t *testing.T) {
	mustFail(t, withReports(func(_ arbiter.Volume, _ string, r *mirror.Report) {
		if r.Stored.Stage != mirror.Alone {
			r.Marked = r.Stored.Epoch
		}
	}), lostWrite, "disk fails briefly", "all links are cut")
}

func TestRule2OldTaskIsKilledBeforeItsIOIsReleased(t *testing.T) {
	mustFail(t, withNode(func(self string, wanted mirror.Record, r *mirror.Report) reconcile.Action {
		r.Killed = r.Killed || r.Frozen
		return reconcile.Next(self, wanted, r)
	}), twoWriters, "all links are cut")
}

func TestRule3CopyIsCurrentOnlyAfterItsResync(t *testing.T) {
	mustFail(t, withReports(func(_ arbiter.Volume, _ string, r *mirror.Report) {
		if r.Link == mirror.Connected && r.Primary {
			r.PeerDisk = mirror.UpToDate
		}
	}), lostWrite, "all links are cut", "connection is reset")
}

// The writer drops a peer that it does not know to be current, and a late report then adds this
// peer.
func TestRule3ResyncBeforeRemovalDoesNotCount(t *testing.T) {
	mustFail(t, withNode(func(self string, wanted mirror.Record, r *mirror.Report) reconcile.Action {
		if r.Frozen && r.Attached() && r.Stored.Stage == mirror.Joining && r.Stored.Next == "" {
			return reconcile.Resume
		}
		return reconcile.Next(self, wanted, r)
	}), lostWrite, "all links are cut", "connection is reset")
}

func TestRule4ProbeNeverDecidesAboutFormatting(t *testing.T) {
	mustFail(t, withNode(func(self string, wanted mirror.Record, r *mirror.Report) reconcile.Action {
		if wanted == r.Stored && !r.HasFileSystem {
			wanted.Formatted, r.Stored.Formatted = false, false
		}
		return reconcile.Next(self, wanted, r)
	}), formattedTwice, "disk is replaced", "link to the peers is cut")
}

func TestRule5RecordsAreDurable(t *testing.T) {
	c := product
	c.skipFlush = true
	mustFail(t, c, lostWrite, "managers are restored", "power cut", "all machines reboot")
}

func TestRule5RestoredManagersAdoptNewestRecord(t *testing.T) {
	c := product
	c.recover = func(v arbiter.Volume, _ string) arbiter.Volume {
		v.Version += 100 << 32
		return v
	}
	mustFail(t, c, lostWrite, "managers are restored", "power cut")
}

func TestRule5RestoredManagersWaitForBothCopies(t *testing.T) {
	c := product
	c.decide = func(v arbiter.Volume, w arbiter.World) (arbiter.Volume, arbiter.Step) {
		for i, n := range w.Nodes {
			if n.Down && v.Recovery != "" {
				w.Nodes[i].Report = &mirror.Report{Recovery: v.Recovery, Stored: mirror.Record{Version: 1}}
			}
		}
		return arbiter.Decide(v, w)
	}
	mustFail(t, c, lostWrite, "managers are restored", "power cut", "all links are cut")
}

func TestRule5NoTaskStartsAfterBootWithoutManagers(t *testing.T) {
	mustFail(t, withNode(func(self string, wanted mirror.Record, r *mirror.Report) reconcile.Action {
		if wanted.Version == 0 {
			wanted = r.Stored
		}
		return reconcile.Next(self, wanted, r)
	}), unbidden, "reboot", "link to the managers is cut", "power cut")
}

func TestRule6OnlyUserAcceptsOldCopy(t *testing.T) {
	c := product
	c.decide = func(v arbiter.Volume, w arbiter.World) (arbiter.Volume, arbiter.Step) {
		if accepted, _, err := arbiter.Accept(v, w, v.Peer.Node); err == nil && !v.Accepted {
			return accepted, arbiter.Nominate
		}
		return arbiter.Decide(v, w)
	}
	mustFail(t, c, lostWrite, "power cut")
}

func TestForgottenPermitLosesWrites(t *testing.T) {
	mustFail(t, withNode(func(self string, wanted mirror.Record, r *mirror.Report) reconcile.Action {
		r.Permit = r.Permit && !r.Primary
		return reconcile.Next(self, wanted, r)
	}), lostWrite, "all links are cut")
}

func TestDownDuringHelperCrashesKernel(t *testing.T) {
	mustFail(t, withNode(func(self string, wanted mirror.Record, r *mirror.Report) reconcile.Action {
		r.Helpers, r.Permit = false, r.Permit && !r.Primary
		return reconcile.Next(self, wanted, r)
	}), kernelCrash, "wrongly marked as down", "disk fails briefly")
}

func TestWriterWithoutDiskMustFreeze(t *testing.T) {
	c := product
	c.failWithoutData = true
	mustFail(t, c, lostWrite, "disk fails briefly", "link to the peers is cut", "connection is reset")
}

func TestResyncMustStartAgainAfterPowerCut(t *testing.T) {
	c := product
	c.continueResync = true
	mustFail(t, c, lostWrite, "power cut", "reboot", "link to the peers is cut")
}
