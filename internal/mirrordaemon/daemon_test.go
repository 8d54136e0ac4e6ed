package mirrordaemon

import (
	"errors"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/mirrordaemon/drbd"
	"github.com/cuemby/warren/internal/mirrordaemon/storage"
	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirror/link"
)

const (
	commandsOfUp = "new-resource new-minor attach"
	taskCgroup   = "/sys/fs/cgroup/warren/task/"
)

// record returns a record in the epoch of that number.
func record(epoch uint64, writer string, stage mirror.Stage) mirror.Record {
	peer := map[string]string{"a": "b", "b": "a"}[writer]
	return mirror.Record{
		Volume: "v", Version: 10*epoch + uint64(stage), Epoch: 10 * epoch, Stage: stage, Formatted: true, Size: copySize,
		Writer: mirror.Copy{Node: writer, ID: 1}, Peer: mirror.Copy{Node: peer, ID: 1},
	}
}

func onMachine(t *testing.T, test func(*testing.T, *machine)) {
	synctest.Test(t, func(t *testing.T) { test(t, newMachine(t)) })
}

// onWriter runs a test on a connected writer with one task.
func onWriter(t *testing.T, test func(*testing.T, *machine)) {
	onMachine(t, func(t *testing.T, m *machine) {
		m.giveCopy(record(1, "a", mirror.Alone))
		m.start()
		m.expect(commandsOfUp) // a node that boots without managers promotes nothing
		m.assign(record(1, "a", mirror.Alone))
		m.expect("primary mount resize2fs")
		m.assign(record(1, "a", mirror.Mirrored))
		m.expect("connect")
		m.happen(func(k *kernel) { k.link = "Connected" })
		if grant := m.acquire(); grant.Path != m.host.Path(runDir, "v/mounts/volume/data") {
			t.Fatalf("got the grant %+v", grant)
		}
		m.write(taskCgroup+"cgroup.procs", "4194305\n") // above the greatest pid
		m.write(taskCgroup+"cgroup.kill", "")
		test(t, m)
	})
}

func TestWriterResumesOnlyAfterStoringTheDrop(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		m.happen(func(k *kernel) { k.link, k.frozen = "WFConnection", true })
		time.Sleep(time.Minute)
		if m.expect(""); !m.status().Report.Frozen || m.exists(runDir+"/v/permit") {
			t.Errorf("got %+v, want a frozen writer without a permit", m.status())
		}
		alone := record(2, "a", mirror.Alone)
		m.intercept(func(command string) error {
			if stored := m.update(func(*storage.Saved) {}).Record; stored != alone {
				t.Errorf("%s ran with the stored record %+v", command, stored)
			}
			return nil
		})
		m.assign(alone)
		m.expect("disconnect resume-io")
	})
}

func TestNominatedWriterFreezesOnlyIfPeerDisagrees(t *testing.T) {
	for commands, answer := range map[string]error{"disconnect": nil, "disconnect disconnect": errors.New("refused by peer")} {
		onWriter(t, func(t *testing.T, m *machine) {
			m.intercept(func(string) error {
				m.intercept(nil)
				return answer
			})
			nominated := m.status().Report.Stored
			nominated.Version++
			nominated.Next = "a"
			m.assign(nominated)
			m.expect(commands)
			if r := m.status().Report; r.Link != mirror.StandAlone || r.Frozen != (answer != nil) {
				t.Errorf("after the answer %v, got %+v", answer, r)
			}
		})
	}
}

func TestOnlyStuckRequestAsksForReset(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		for _, step := range []struct {
			requests      string
			lasts         time.Duration
			frozen, stuck bool
		}{
			{requests: "lo:0 pe:0 ap:1", lasts: 25 * time.Second},
			{requests: "lo:1 pe:0 ap:1", lasts: time.Minute},
			{requests: "lo:0 pe:1 ap:1", lasts: time.Minute},
			{requests: "lo:0 pe:0 ap:1", lasts: time.Minute, frozen: true},
			{requests: "lo:0 pe:0 ap:1", lasts: 25 * time.Second},
			{requests: "lo:0 pe:0 ap:1", lasts: 20 * time.Second, stuck: true},
			{requests: "lo:0 pe:0 ap:0", lasts: time.Minute},
		} {
			m.happen(func(k *kernel) { k.requests, k.frozen = step.requests, step.frozen })
			time.Sleep(step.lasts)
			if got := m.status().Error; strings.Contains(got, "reset") != step.stuck {
				t.Errorf("after %+v, got the error %q", step, got)
			}
		}
	})
}

func TestHangingCommandKeepsAdviceToReset(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		m.happen(func(k *kernel) { k.link, k.requests = "WFReportParams", "lo:1 pe:0 ap:1" })
		time.Sleep(time.Minute)
		released := make(chan error)
		defer close(released)
		m.intercept(func(string) error { return <-released })
		m.assign(record(2, "a", mirror.Alone))
		time.Sleep(time.Minute)
		if s := m.status(); !s.Report.Faulty || !strings.Contains(s.Error, "reset") {
			t.Errorf("got %+v, want a faulty copy with the advice to reset", s)
		}
	})
}

func TestReplacedWriterKillsTasksBeforeReleasingWrites(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		m.happen(func(k *kernel) { k.link, k.frozen = "WFConnection", true })
		m.write("/proc/9/comm", "drbd_async_h\n")
		m.intercept(func(command string) error {
			if m.read(taskCgroup+"cgroup.kill") != "1" {
				t.Errorf("%s ran before the task was killed", command)
			}
			if command == "disconnect" {
				m.write(taskCgroup+"cgroup.kill", "") // the task may have started a moment ago
			}
			return nil
		})
		m.assign(record(2, "b", mirror.Alone))
		m.expect("disconnect detach resume-io")
		if grant := m.acquire(); grant.Error == "" || len(m.status().Users) > 0 {
			t.Errorf("got the grant %+v and the leases %q", grant, m.status().Users)
		}
		m.write(taskCgroup+"cgroup.procs", "")
		time.Sleep(time.Minute)
		m.expect("umount rmdir") // the kernel can crash if a helper ends after down
		m.write("/proc/9/comm", "other\n")
		time.Sleep(time.Second)
		m.expect("down " + commandsOfUp)
	})
}

func TestWriterGivesUpAlthoughRecordCannotBeStored(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		m.stop()
		m.write("/data/v/record", "damaged")
		m.start()
		if s := m.status(); !s.Report.Faulty || !s.Report.Offered || !strings.Contains(s.Error, "damaged") {
			t.Errorf("got %+v, want a faulty copy that tasks still use", s)
		}
		m.expect("")
		m.write(taskCgroup+"cgroup.procs", "")
		m.assign(record(2, "b", mirror.Alone))
		m.expect("disconnect detach resume-io umount rmdir down")
	})
}

func TestRestartOfDaemonChangesNothing(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		before := m.status()
		m.stop()
		m.received()
		m.start()
		m.assign(record(1, "a", mirror.Mirrored))
		m.expect("")
		for _, state := range m.received() {
			if len(state.Volumes) != 1 || state.Volumes[0].Report != before.Report || !slices.Equal(state.Volumes[0].Users, []string{"task"}) {
				t.Errorf("got %+v, want %+v", state.Volumes, before)
			}
		}
	})
}

func TestReleaseWaitsForLeaseAndProcesses(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		m.send(link.Request{Leave: true})
		if grant := m.acquire(); grant.Error == "" {
			t.Errorf("got the grant %+v during a shutdown", grant)
		}
		m.send(link.Request{Free: &link.Lease{Volume: "v", User: "task"}})
		time.Sleep(time.Minute)
		m.expect("")
		m.write(taskCgroup+"cgroup.procs", "")
		time.Sleep(time.Second)
		m.expect("umount rmdir secondary")
		if m.read(taskCgroup+"cgroup.kill") != "" {
			t.Error("the task was killed")
		}
	})
}

func TestFrozenJobOfPreviousDaemonKeepsVolumeBusy(t *testing.T) {
	v := &volume{daemon: &daemon{}, id: "v", wake: newSignal()}
	v.daemon.host.Root = t.TempDir()
	if err := os.MkdirAll(v.runPath(), 0o700); err != nil {
		t.Fatal(err)
	}
	frozen, err := os.Create(v.runPath(jobLock))
	if err = errors.Join(err, unix.Flock(int(frozen.Fd()), unix.LOCK_EX), v.takeLocks(t.Context())); err != nil {
		t.Fatal(err)
	}
	defer v.closeLocks()
	if v.collect(); v.job == nil {
		t.Error("the volume is not busy")
	}
	frozen.Close()
	<-v.wake
	if v.collect(); v.job != nil {
		t.Error("the volume is still busy")
	}
}

func TestTakeDownUnmountsAndRestoresHelper(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		if err := TakeDown(t.Context(), m.config()); err == nil {
			t.Error("TakeDown has succeeded beside the daemon")
		}
		if got := m.read(helperParameter); got != drbd.Helper {
			t.Errorf("got the helper %q", got)
		}
		m.stop()
		m.write(taskCgroup+"cgroup.procs", "")
		m.check(TakeDown(t.Context(), m.config()))
		m.expect("umount rmdir secondary disconnect down")
		if got := m.read(helperParameter); got != "/sbin/previous" || m.exists(runDir+"/v") || m.update(func(*storage.Saved) {}).Copy != 1 {
			t.Errorf("got the helper %q; the copy must stay, and the folder in /run must not", got)
		}
	})
}

func TestRemovedNodeReleasesFrozenWriter(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		m.happen(func(k *kernel) { k.link, k.frozen = "WFConnection", true })
		m.write(taskCgroup+"cgroup.procs", "")
		m.send(link.Request{Stop: true})
		m.expect("disconnect detach resume-io umount rmdir down")
		if m.read(taskCgroup+"cgroup.kill") != "1" || m.status().Report.Copy != 1 {
			t.Errorf("got %+v; the task must be killed, and the copy must stay", m.status())
		}
		m.connect()
		m.expect(commandsOfUp) // the old record has no effect
	})
}

func TestDamagedRecordIsNeverTakenForNoCopy(t *testing.T) {
	onMachine(t, func(t *testing.T, m *machine) {
		m.write("/data/v/record", strings.Repeat("x", 8192))
		m.start()
		m.assign(record(1, "b", mirror.Alone))
		time.Sleep(time.Minute)
		if m.expect(""); !m.status().Report.Faulty || m.read("/data/v/record")[0] != 'x' {
			t.Errorf("got %+v", m.status())
		}
	})
}

func TestFailedActionIsReportedAndRepeatedLater(t *testing.T) {
	onMachine(t, func(t *testing.T, m *machine) {
		tries := make(chan struct{}, 100)
		m.giveCopy(record(1, "a", mirror.Alone))
		m.intercept(func(command string) error {
			if command != "mount" {
				return nil
			}
			tries <- struct{}{}
			return errors.New("bad superblock")
		})
		m.start()
		m.assign(record(1, "a", mirror.Alone))
		time.Sleep(2 * time.Minute)
		if s := m.status(); s.Error != "mount: bad superblock" || s.Report.Offered || len(tries) < 5 || len(tries) > 15 {
			t.Errorf("after %d tries, got %+v", len(tries), s)
		}
		m.intercept(nil)
		time.Sleep(maxBackoff)
		if s := m.status(); s.Error != "" || !s.Report.Offered {
			t.Errorf("got %+v", s)
		}
	})
}

func TestMissingAddressDelaysConnectionOnlyBriefly(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		m.assign(record(2, "a", mirror.Alone))
		m.expect("disconnect resume-io")
		foreign := netip.MustParseAddr("192.0.2.1")
		m.send(link.Request{Assign: &link.Assign{Self: "a", Volumes: []link.Assignment{
			{Record: record(2, "a", mirror.Joining), Port: 61947, Addresses: map[string]netip.Addr{"a": foreign, "b": foreign}},
		}}})
		if time.Sleep(time.Minute); m.status().Error == "" {
			t.Skip("this machine can listen on addresses that it does not have")
		}
		m.assign(record(2, "a", mirror.Joining)) // the same record does not end the back-off
		time.Sleep(addressWait)
		m.expect("connect")
	})
}

func TestHangingCommandIsReportedAsFaulty(t *testing.T) {
	onWriter(t, func(t *testing.T, m *machine) {
		answers := make(chan error)
		m.intercept(func(string) error { return <-answers })
		m.assign(record(2, "a", mirror.Alone))
		if time.Sleep(hangTime); !m.status().Report.Faulty {
			t.Errorf("got %+v", m.status())
		}
		if close(answers); m.status().Report.Faulty {
			t.Errorf("got %+v", m.status())
		}
	})
}

func TestRefusedConnectionsAreCountedAndSlowedDown(t *testing.T) {
	onMachine(t, func(t *testing.T, m *machine) {
		meeting := record(1, "b", mirror.Mirrored)
		meeting.Meeting = true
		m.giveCopy(meeting)
		m.start()
		m.assign(meeting)
		m.expect(commandsOfUp + " connect")
		m.happen(func(k *kernel) { k.link = "StandAlone" })
		if m.expect(""); m.status().Report.Refusals != 1 {
			t.Errorf("got %+v", m.status())
		}
		time.Sleep(time.Second)
		m.expect("connect")
		if m.happen(func(k *kernel) { k.link = "Connected" }); m.status().Report.Refusals != 0 {
			t.Errorf("got %+v", m.status())
		}
	})
}

func TestImportCountsOnlyResultOfCurrentAttempt(t *testing.T) {
	onMachine(t, func(t *testing.T, m *machine) {
		r := record(1, "a", mirror.Alone)
		r.Formatted, r.Import = false, "hold"
		m.giveCopy(r)
		m.start()
		m.assign(r)
		m.expect(commandsOfUp + " primary mkfs.ext4 mount")
		first := m.status().ImportPath
		m.connect() // the agent has restarted
		time.Sleep(time.Second)
		m.expect("umount rmdir mkfs.ext4 mount")
		m.send(link.Request{Imported: &link.Imported{Volume: "v", Path: first}})
		m.expect("")
		m.send(link.Request{Imported: &link.Imported{Volume: "v", Path: m.status().ImportPath}})
		m.expect("sync umount rmdir")
		if s := m.status(); !s.Report.Filled || s.Report.Offered || s.ImportPath != "" {
			t.Errorf("got %+v", s)
		}
	})
}

func TestDaemonEndsWhenLastCopyIsDeleted(t *testing.T) {
	onMachine(t, func(t *testing.T, m *machine) {
		r := record(1, "b", mirror.Alone)
		m.giveCopy(r)
		m.start()
		m.stream.Close()
		if time.Sleep(time.Minute); len(m.ended) > 0 {
			t.Fatal("the daemon has ended, although the node has a copy")
		}
		m.connect()
		r.Version, r.Deleted = r.Version+1, true
		if m.assign(r); m.status().Report.Copy != 0 || m.status().Report.Stored != r {
			t.Errorf("got %+v, want the record without a copy", m.status())
		}
		if m.send(link.Request{Assign: &link.Assign{Self: "a"}}); m.status().Volume != "" {
			t.Errorf("got %+v, want no report", m.status())
		}
		m.stream.Close()
		m.check(<-m.ended)
	})
}

func TestSupportNamesWhatIsMissing(t *testing.T) {
	for want, change := range map[string]func(*machine){
		"":                    func(*machine) {},
		"drbd-utils":          func(m *machine) { os.Remove(m.host.Path("/sbin/drbdmeta")) },
		"e2fsprogs":           func(m *machine) { os.Remove(m.host.Path("/sbin/resize2fs")) },
		"not version 8.4":     func(m *machine) { m.write("/proc/drbd", "version: 9.2.4 (api:2/proto:86-122)\n") },
		"allow-untested-drbd": func(m *machine) { m.write("/proc/drbd", "version: 8.4.11 (api:1/proto:86-101)\ncore: 9.3.0\n") },
		"linux-modules-extra": func(m *machine) {
			os.Remove(m.host.Path("/proc/drbd"))
			m.intercept(func(string) error { return errors.New("not found") })
		},
	} {
		onMachine(t, func(t *testing.T, m *machine) {
			change(m)
			m.start()
			got := m.received()[0].Support
			if !strings.Contains(got.Missing, want) || (got.FreeBytes > 0) != (want == "") {
				t.Errorf("got %+v, want %q", got, want)
			}
		})
	}
}
