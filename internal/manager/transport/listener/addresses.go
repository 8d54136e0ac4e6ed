package listener

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"

	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/trust/pki"
)

// Addresses contains the host:port on which a manager listens, and the host:port where other
// machines reach it. If Listen is empty, there is no TCP listener. If Advertise is empty, the
// address is derived from the listener's address.
type Addresses struct {
	Listen    string `json:"listen"`
	Advertise string `json:"advertise"`
}

// keptAddresses contains the addresses that an administrator has set when the manager became part
// of its cluster, and the addresses in the configuration at that time. The manager uses the
// administrator's addresses until the configuration changes.
type keptAddresses struct {
	Given      Addresses `json:"given"`
	Configured Addresses `json:"configured"`
}

const addressesFile = "addresses.json"

// loadAddresses returns the addresses to use: the saved addresses, or the addresses in the
// configuration if the configuration has changed since the addresses were saved.
func loadAddresses(dataDir string, configured Addresses) (Addresses, error) {
	path := filepath.Join(dataDir, addressesFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return configured, nil
	}
	var kept keptAddresses
	if err == nil {
		err = json.Unmarshal(text, &kept)
	}
	if err != nil {
		return Addresses{}, fmt.Errorf("read the manager's addresses %s: %w", path, err)
	}
	if kept.Configured != configured {
		return configured, nil
	}
	return kept.Given, nil
}

func saveAddresses(dataDir string, configured, given Addresses) error {
	path := filepath.Join(dataDir, addressesFile)
	if given == configured {
		err := os.Remove(path)
		if errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
		return err
	}
	text, err := json.Marshal(keptAddresses{Given: given, Configured: configured})
	if err == nil {
		err = pki.WriteSecret(path, append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save the manager's addresses: %w", err)
	}
	return nil
}

// AddressError means that the manager cannot use an address that an administrator has set.
type AddressError struct{ error }

// Unwrap implements errors.
func (e *AddressError) Unwrap() error { return e.error }

// SetAddresses changes the addresses and saves them. An empty address does not change the current
// one. If the manager cannot use an address, SetAddresses fails with an AddressError and the
// manager continues to use the old addresses.
func (s *Server) SetAddresses(ctx context.Context, given Addresses) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	current := s.addresses
	if s.forgotten {
		current = s.options.Addresses
	}
	if given == (Addresses{}) && current == s.addresses {
		return nil
	}
	if s.closed {
		return http.ErrServerClosed
	}
	next := Addresses{Listen: cmp.Or(given.Listen, current.Listen), Advertise: cmp.Or(given.Advertise, current.Advertise)}
	if given.Listen != "" && given.Advertise == "" {
		next.Advertise = "" // the old address belonged to the old listener
	}
	if err := errors.Join(clusterspec.CheckListen("listen-addr", next.Listen), clusterspec.CheckAdvertise("advertise-addr", next.Advertise)); err != nil {
		return &AddressError{err}
	}
	if err := s.move(ctx, next.Listen); err != nil {
		return &AddressError{err}
	}
	if err := saveAddresses(s.options.DataDir, s.options.Addresses, next); err != nil {
		return err
	}
	s.addresses, s.forgotten = next, false
	return nil
}

// ForgetAdvertised deletes the saved addresses, for a manager that leaves its cluster. The manager
// advertises the address from the configuration again. It continues to listen on the current address
// until the next call of SetAddresses, in which an empty address means the configured one.
func (s *Server) ForgetAdvertised() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := os.Remove(filepath.Join(s.options.DataDir, addressesFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the manager's addresses: %w", err)
	}
	s.addresses.Advertise, s.forgotten = s.options.Addresses.Advertise, true
	return nil
}

// Advertised returns the host:port where other machines reach this manager, or "" if there is no
// TCP listener.
func (s *Server) Advertised() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return advertised(s.addresses.Advertise, s.addr())
}
