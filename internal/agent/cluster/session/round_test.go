package session

import (
	"slices"
	"testing"
)

func TestManagersAreTriedInRandomOrder(t *testing.T) {
	addrs := []string{"a", "b", "c", "d"}
	firsts := map[string]bool{}
	for range 200 {
		var order []string
		r := newRound("", "b")
		for {
			addr, ok := r.next(addrs)
			if !ok {
				break
			}
			order = append(order, addr)
		}
		if sorted := slices.Sorted(slices.Values(order)); !slices.Equal(sorted, addrs) || order[3] != "b" {
			t.Fatalf("got order %q, want each manager once and b last", order)
		}
		firsts[order[0]] = true
		if first, _ := newRound("c", "").next(addrs); first != "c" {
			t.Fatalf("got %q first, want c", first)
		}
	}
	if len(firsts) != 3 {
		t.Errorf("got %v first in 200 rounds, want a, c and d", firsts)
	}
	if _, ok := newRound("a", "").next(nil); ok {
		t.Error("got a manager from an empty list")
	}
}
