package dashboard

import (
	"flag"
	"fmt"
	"testing"
)

// covers: internal/webui internal/manager/api/dashboard internal/manager/queries
func TestMain(m *testing.M) {
	if err := Testable(); err != nil {
		fmt.Println("skipped:", err)
		return
	}
	// Chromium needs minutes of processor time for all tests.
	if flag.Parse(); testing.Short() && flag.Lookup("test.run").Value.String() == "" {
		if err := flag.Set("test.run", "^TestEveryViewOpens$"); err != nil {
			panic(err)
		}
	}
	m.Run()
}
