package targets

import (
	"cmp"
	"testing"
)

func TestLargeBackupNeedsFewParts(t *testing.T) {
	const gib, tib = 1 << 30, 1 << 40
	for name, c := range map[string]struct {
		size     int64
		expected func(uploaded int64) int64
		equal    bool
		largest  int64 // the largest part that is permitted; 0 means maxPart
	}{
		"small":                 {gib, func(int64) int64 { return gib }, true, 0},
		"known size":            {5 * tib, func(int64) int64 { return 5 * tib }, true, 0},
		"larger than the files": {tib + tib/50, func(int64) int64 { return tib }, true, 0},
		"many small files":      {117 * gib, func(int64) int64 { return 100 * gib }, true, 16 << 20},
		"growing":               {170 * gib, func(int64) int64 { return 100 * gib }, false, 96 << 20},
		"known after the first part": {140 * gib, func(uploaded int64) int64 {
			if uploaded == 0 {
				return 0
			}
			return 135 * gib
		}, true, 16 << 20},
		"medium with unknown size": {70 * gib, func(int64) int64 { return 0 }, true, 0},
		"unknown size":             {5 * tib, func(int64) int64 { return 0 }, false, 0},
		"size far too small":       {5 * tib, func(int64) int64 { return gib }, false, 0},
		"size known late": {5 * tib, func(uploaded int64) int64 {
			if uploaded < 50*gib {
				return 0
			}
			return 5 * tib
		}, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			first := partSize(1, 0, c.expected(0), minPart)
			size, parts, equal := first, 0, true
			for uploaded := int64(0); uploaded < c.size; parts++ {
				size = max(size, partSize(parts+1, uploaded, c.expected(uploaded), size))
				equal = equal && size == first
				uploaded += size
			}
			if parts > maxParts || size > cmp.Or(c.largest, maxPart) || equal != c.equal {
				t.Errorf("got %d parts of %d to %d MiB", parts, first>>20, size>>20)
			}
		})
	}
}
