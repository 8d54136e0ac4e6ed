package dashboard

import (
	"fmt"
	"testing"
)

func TestMain(m *testing.M) {
	if err := Testable(); err != nil {
		fmt.Println("skipped:", err)
		return
	}
	m.Run()
}
