package folderops

import (
	"slices"
	"strings"
)

// pathIndex finds values by their paths, without a comparison with all other paths. Results are in the
// order in which the values were added. The zero value is an empty index.
type pathIndex[T any] struct {
	values  []T
	numbers map[string][]int // the positions in `values`, by path
	paths   []string         // sorted
}

// add adds a value, unless its path is empty.
func (x *pathIndex[T]) add(path string, value T) {
	if path == "" {
		return
	}
	if x.numbers == nil {
		x.numbers = map[string][]int{}
	}
	if at, found := slices.BinarySearch(x.paths, path); !found {
		x.paths = slices.Insert(x.paths, at, path)
	}
	x.numbers[path], x.values = append(x.numbers[path], len(x.values)), append(x.values, value)
}

// around returns the values at a path, and at the paths that contain it.
func (x *pathIndex[T]) around(path string) []T {
	numbers := slices.Clone(x.numbers[path])
	for end := range len(path) - 1 {
		if path[end] != '/' {
			continue
		}
		outer := path[:max(end, 1)] // the root keeps its slash
		if found := x.numbers[outer]; found != nil && contains(outer, path) {
			numbers = append(numbers, found...)
		}
	}
	return x.get(numbers)
}

// inside returns the values at a path, and at the paths inside it.
func (x *pathIndex[T]) inside(path string) []T {
	numbers, prefix := slices.Clone(x.numbers[path]), strings.TrimSuffix(path, "/")+"/"
	first, _ := slices.BinarySearch(x.paths, prefix)
	for _, inner := range x.paths[first:] {
		if !strings.HasPrefix(inner, prefix) {
			break
		}
		if inner != path && contains(path, inner) {
			numbers = append(numbers, x.numbers[inner]...)
		}
	}
	return x.get(numbers)
}

func (x *pathIndex[T]) get(numbers []int) (values []T) {
	slices.Sort(numbers)
	for _, n := range numbers {
		values = append(values, x.values[n])
	}
	return values
}

func contains(outer, inner string) bool {
	_, inside := within(outer, inner)
	return inside
}
