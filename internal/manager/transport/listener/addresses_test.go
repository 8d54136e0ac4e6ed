package listener

import (
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
)

// Otherwise, the next cluster would use an address that the manager loses at its next start.
func TestNextClusterUsesConfiguredListenAddress(t *testing.T) {
	s := New(Options{
		DataDir: t.TempDir(), Socket: filepath.Join(t.TempDir(), "s"), Addresses: Addresses{Listen: "127.0.0.1:0"}, Logger: slog.New(slog.DiscardHandler),
	})
	if err := s.Open(t.Context(), http.NotFoundHandler()); err != nil {
		t.Fatal(err)
	}
	s.Start(func(err error) { t.Error(err) })
	defer s.Close()
	set := func(given Addresses, want string) {
		t.Helper()
		if err := s.SetAddresses(t.Context(), given); err != nil || !strings.HasPrefix(s.Advertised(), want) {
			t.Fatalf("after %+v: got %s, %v, want %s", given, s.Advertised(), err, want)
		}
	}
	set(Addresses{Listen: "127.0.0.2:0"}, "127.0.0.2:")
	set(Addresses{}, "127.0.0.2:")
	if err := s.ForgetAdvertised(); err != nil {
		t.Fatal(err)
	}
	set(Addresses{}, "127.0.0.1:")
}
