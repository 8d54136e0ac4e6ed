package drbd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/mirrordaemon/host"
	"github.com/cuemby/warren/internal/model/mirror"
)

// State is the state of one device. It is zero if the device does not exist.
type State struct {
	Disk, PeerDisk  mirror.Disk
	Link            mirror.Link
	Primary, Frozen bool
	Activity        Activity
	// OutOfSyncBytes is how much the next or the running resync must copy. A comparison adds the blocks
	// that differ.
	OutOfSyncBytes int64
	// NoFlushes means that a flush has failed. DRBD then stops flushing, but keeps the disk UpToDate
	// (drbd_flush in drbd_receiver.c).
	NoFlushes bool
	// Stalled means that a request is open, but waits neither for the disk, nor for the peer, nor for the
	// end of a freeze. A working device is in this state only for moments.
	Stalled bool
}

// Activity is the background work of a connected device.
type Activity uint8

const (
	// Idle is also the activity of the peer during a comparison, because the writer sets the pace.
	Idle Activity = iota
	// Sending is the activity of the source of a resync.
	Sending
	// Receiving is the activity of the target of a resync.
	Receiving
	// Comparing is the activity of the device that has started a comparison.
	Comparing
)

var activities = map[string]Activity{
	"StartingSyncS": Sending, "WFBitMapS": Sending, "SyncSource": Sending, "PausedSyncS": Sending,
	"StartingSyncT": Receiving, "WFBitMapT": Receiving, "WFSyncUUID": Receiving, "SyncTarget": Receiving, "PausedSyncT": Receiving,
	"VerifyS": Comparing,
}

// ResyncBytes returns how much a running resync must still copy.
func (s State) ResyncBytes() int64 {
	if s.Activity != Sending && s.Activity != Receiving {
		return 0
	}
	return s.OutOfSyncBytes
}

// States returns the states of all devices of the machine, by their minor numbers.
func States(h host.Host) (map[int]State, error) {
	text, err := os.ReadFile(h.Path("/proc/drbd"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // the module is not loaded
	}
	if err != nil {
		return nil, err
	}
	return parseStates(string(text))
}

// parseStates reads the format of drbd_seq_show in the kernel's drbd_proc.c:
//
//	7: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----
//	   ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:1024
func parseStates(text string) (map[int]State, error) {
	states := map[int]State{}
	last, inHandshake := -1, false
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		switch {
		case len(fields) < 2:
		case strings.HasPrefix(fields[1], "cs:"):
			minor, err := strconv.Atoi(strings.TrimSuffix(fields[0], ":"))
			state, ok := parseState(fields[1:])
			if err != nil || !ok {
				return nil, fmt.Errorf("read /proc/drbd: unknown format of the line %q", line)
			}
			states[minor], last, inHandshake = state, minor, fields[1] == "cs:WFReportParams"
		case last >= 0 && strings.HasPrefix(fields[0], "ns:"):
			state := states[last]
			kib, _ := strconv.ParseUint(strings.TrimPrefix(fields[len(fields)-1], "oos:"), 10, 50) // 0 in an unknown format
			state.OutOfSyncBytes, state.NoFlushes = int64(kib<<10), slices.Contains(fields, "wo:d")
			// A handshake counts as one user of the disk while it waits for open requests (receive_sizes).
			diskIdle := slices.Contains(fields, "lo:0") || inHandshake && slices.Contains(fields, "lo:1")
			state.Stalled = diskIdle && !state.Frozen && slices.Contains(fields, "pe:0") && !slices.Contains(fields, "ap:0")
			states[last] = state
		}
	}
	return states, nil
}

func parseState(fields []string) (state State, ok bool) {
	connection := strings.TrimPrefix(fields[0], "cs:")
	if connection == "Unconfigured" {
		return State{Disk: mirror.Diskless}, true
	}
	if len(fields) < 4 {
		return state, false
	}
	own, peer, _ := strings.Cut(strings.TrimPrefix(fields[2], "ds:"), "/")
	state = State{
		Disk: disks[own], Link: mirror.Connected, Activity: activities[connection],
		Primary: strings.HasPrefix(fields[1], "ro:Primary/"),
		Frozen:  strings.HasPrefix(fields[len(fields)-1], "s"),
	}
	switch connection {
	case "StandAlone":
		state.Link = mirror.StandAlone
	case "Disconnecting", "Unconnected", "Timeout", "BrokenPipe", "NetworkFailure", "ProtocolError", "TearDown",
		"WFConnection", "WFReportParams":
		state.Link = mirror.Connecting
	default:
		state.PeerDisk = disks[peer]
	}
	return state, state.Disk != mirror.Unknown
}

var disks = map[string]mirror.Disk{
	"Diskless": mirror.Diskless, "Attaching": mirror.Diskless, "Failed": mirror.Diskless, "Negotiating": mirror.Diskless,
	"Inconsistent": mirror.Inconsistent, "Outdated": mirror.Outdated, "Consistent": mirror.Consistent, "UpToDate": mirror.UpToDate,
}
