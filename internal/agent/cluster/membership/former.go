package membership

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/cuemby/warren/internal/trust/pki"
)

// After `cluster recover`, the directory lists only the recovered manager. If the recovery was a
// mistake, the other managers still work, and the agent must be able to return to them. So it keeps
// their addresses until the cluster has several managers again. They are in a file of their own,
// which earlier versions ignore, and are not part of Addrs: usually their machines are gone, and
// each attempt to connect would delay a reconnect by seconds.

// maxFormerBytes limits the size of the file with the former managers.
const maxFormerBytes = 64 << 10

// minFormer is the smallest number of managers that can continue without the recovered one: they
// must be a majority. A cluster of one manager may itself be the result of a recovery.
const minFormer = 2

// formerManagers is the content of the file.
type formerManagers struct {
	// Remaining is the address of the only manager in the directory.
	Remaining string `json:"remaining"`
	// Addrs are the addresses that have disappeared from the directory.
	Addrs []string `json:"addrs"`
}

func (m *Membership) formerPath() string { return filepath.Join(m.Dir, "former-managers.json") }

// readFormer returns the zero value if there are no former managers.
func (m *Membership) readFormer() formerManagers {
	var former formerManagers
	text, err := pki.ReadSecret(m.formerPath(), maxFormerBytes)
	if err == nil {
		err = json.Unmarshal(text, &former)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.Logger.Warn("cannot read the addresses of former managers", "error", err)
	}
	return former
}

func (m *Membership) deleteFormer() error {
	if err := os.Remove(m.formerPath()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// updateFormer stores or deletes the former managers. Call it with m.addresses held, before the
// addresses in `listed` and `via` replace the recorded ones.
func (m *Membership) updateFormer(listed []string, via string) error {
	if len(listed) > 1 {
		return m.deleteFormer()
	}
	remaining, before := listed[0], m.Record.Managers()
	if m.readFormer().Remaining == remaining {
		return nil
	}
	gone := slices.DeleteFunc(slices.Clone(before), func(addr string) bool { return addr == remaining || addr == via })
	// If the remaining manager has a new address, the lists of the former managers cannot show
	// whether they have removed it.
	if len(gone) < minFormer || !slices.Contains(before, remaining) {
		return m.deleteFormer()
	}
	text, err := json.Marshal(formerManagers{Remaining: remaining, Addrs: gone})
	if err != nil {
		return err
	}
	return pki.WriteSecret(m.formerPath(), text)
}

// AskFormerManagers requests the list of managers from those that a recovery has removed. If they
// have removed the recovered manager in turn, their list replaces the result of Addrs. Managers
// that were rightly given up and return with an old state still list the recovered manager, and
// are ignored. Call AskFormerManagers only if no manager accepts a session.
func (m *Membership) AskFormerManagers(ctx context.Context) {
	former, mine, current := m.readFormer(), m.holder.Get(), m.Record.Managers()
	if mine == nil || !slices.Contains(current, former.Remaining) {
		return
	}
	for _, manager := range former.Addrs {
		// Apart from a session, a renewal is the only call that returns the list to an agent. The
		// new certificate is not needed.
		answer, err := m.requestRenewal(ctx, manager, mine)
		listed := answer.GetManagers()
		if err != nil || len(listed) < minFormer || slices.Contains(listed, former.Remaining) {
			m.Logger.Debug("ignoring a former manager", "manager", manager, "managers", listed, "error", err)
			continue
		}
		m.addresses.Lock()
		defer m.addresses.Unlock()
		if slices.Equal(current, m.Record.Managers()) { // otherwise a session has brought a newer list
			m.Logger.Warn("returning to the former managers, which have continued without the recovered one",
				"managers", listed, "recovered", former.Remaining)
			m.recordManagers(listed, manager)
		}
		return
	}
}
