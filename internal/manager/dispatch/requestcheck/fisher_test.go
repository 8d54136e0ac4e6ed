package requestcheck

import (
	"math"
	"math/bits"
	"testing"
)

// byEnumeration computes what chance returns: it tries every way to spread the failures of each table
// over its requests.
func byEnumeration(atLeast int64, tables ...table) float64 {
	if len(tables) == 0 {
		if atLeast <= 0 {
			return 1
		}
		return 0
	}
	t, sum, ways := tables[0], 0.0, 0.0
	for failed := range uint64(1) << (t.newRequests + t.oldRequests) {
		if int64(bits.OnesCount64(failed)) == t.newFailed+t.oldFailed {
			sum += byEnumeration(atLeast-int64(bits.OnesCount64(failed>>t.oldRequests)), tables[1:]...)
			ways++
		}
	}
	return sum / ways
}

func TestChanceIsExact(t *testing.T) {
	for _, tables := range [][]table{
		{{4, 4, 4, 0}}, {{4, 3, 4, 1}}, {{6, 0, 5, 3}}, {{3, 3, 9, 9}}, {{7, 5, 0, 0}}, {{2, 1, 12, 0}},
		{{3, 2, 5, 1}, {6, 5, 2, 1}}, {{2, 2, 2, 0}, {0, 0, 3, 1}, {4, 1, 3, 2}},
	} {
		var failed int64
		for _, one := range tables {
			failed += one.newFailed
		}
		if got, want := chance(tables...), byEnumeration(failed, tables...); math.Abs(got-want) > 1e-12 {
			t.Errorf("%v: got %g, want %g", tables, got, want)
		}
	}
}

func TestChanceWithManyRequests(t *testing.T) {
	if got := chance(table{1e9, 5e7, 1e9, 5e7}); got < 0.5 {
		t.Errorf("equal revisions: got %g", got)
	}
	if got := chance(table{1e9, 6e7, 1e9, 5e7}); got > 1e-100 {
		t.Errorf("different revisions: got %g", got)
	}
	if got, want := chanceAtRate(10, 9, 0.5), 11.0/1024; math.Abs(got-want) > 1e-6 {
		t.Errorf("9 of 10 at the rate 0.5: got %g, want %g", got, want)
	}
}
