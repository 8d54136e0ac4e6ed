package rafttransport_test

import (
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/state/rafttransport"
)

// The kernel resets a connection that was not accepted when the listener closes. The client can get this
// reset as the result of its connect.
func TestRefusesWhenListenerClosesDuringConnect(t *testing.T) {
	for round := range 3000 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			for began := time.Now(); time.Since(began) < time.Duration(round%100)*time.Microsecond; {
				runtime.Gosched()
			}
			_ = l.Close()
		}()
		// On a busy machine, Refuses may reach its time limit. Another test may also get the free port.
		began := time.Now()
		if !rafttransport.Refuses(t.Context(), l.Addr().String()) && time.Since(began) < 50*time.Millisecond {
			t.Fatalf("round %d: the listener is closed, but Refuses has reported false", round)
		}
	}
}
