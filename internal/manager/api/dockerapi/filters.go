package dockerapi

import (
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/model/specs"
)

// filters are the conditions of a list request: the accepted values of each key.
type filters map[string][]string

// readFilters reads the parameter `filters`. Old programs send an object for each key instead of a list.
// Docker refuses unknown keys, and so does this function.
func readFilters(r *http.Request, known ...string) (filters, error) {
	text := r.URL.Query().Get("filters")
	all := filters{}
	if text == "" {
		return all, nil
	}
	if err := json.Unmarshal([]byte(text), &all); err != nil {
		all = filters{}
		var old map[string]map[string]bool
		if json.Unmarshal([]byte(text), &old) != nil {
			return nil, problem(http.StatusBadRequest, "invalid filter")
		}
		for key, values := range old {
			all[key] = slices.Sorted(maps.Keys(values))
		}
	}
	for key := range all {
		if !slices.Contains(known, key) {
			return nil, problem(http.StatusBadRequest, "invalid filter '%s'", key)
		}
	}
	return all, nil
}

// booleans contains the values of filters such as dangling.
var booleans = []string{"true", "1", "false", "0"}

// check returns an error unless all values of a key are among the valid ones.
func (f filters) check(key string, valid ...string) error {
	for _, value := range f[key] {
		if !slices.Contains(valid, value) {
			return problem(http.StatusBadRequest, "invalid filter '%s=%s': use one of %s", key, value, strings.Join(valid, ", "))
		}
	}
	return nil
}

// lower converts the values of keys to lower case, for filters that Docker reads in both cases.
func (f filters) lower(keys ...string) {
	for _, key := range keys {
		for i, value := range f[key] {
			f[key][i] = strings.ToLower(value)
		}
	}
}

// any reports whether a function accepts one of the values of a key. A key without a condition accepts
// all.
func (f filters) any(key string, accepts func(value string) bool) bool {
	return len(f[key]) == 0 || slices.ContainsFunc(f[key], accepts)
}

// is reports whether a filter with boolean values accepts a value.
func (f filters) is(key string, value bool) bool {
	return f.any(key, func(text string) bool { return (text == "true" || text == "1") == value })
}

// has reports whether one of the values is accepted for a key. A key without a condition accepts all.
func (f filters) has(key string, values ...string) bool {
	return len(f[key]) == 0 || slices.ContainsFunc(values, func(v string) bool { return slices.Contains(f[key], v) })
}

// stack returns the name of the stack whose objects are asked for, or an empty string.
func (f filters) stack() string {
	for _, label := range f["label"] {
		if name, found := strings.CutPrefix(label, specs.StackLabel+"="); found {
			return name
		}
	}
	return ""
}

// prefix reports whether one of the values begins with an accepted value, as in Swarm's lists.
func (f filters) prefix(key string, values ...string) bool {
	return len(f[key]) == 0 || slices.ContainsFunc(values, func(v string) bool {
		return slices.ContainsFunc(f[key], func(start string) bool { return strings.HasPrefix(v, start) })
	})
}

// pattern returns a function that reports whether a text contains a value of a key, or matches it as a
// regular expression, as in Docker's lists of containers, networks and volumes. As there, an invalid
// expression matches nothing.
func (f filters) pattern(key string) (func(text string) bool, error) {
	var expressions []string
	for _, value := range f[key] {
		if !strings.ContainsAny(value, `^$*+?()[]{}|\`) {
			continue // most values are names, and many of them would exceed the limit for an expression
		}
		if _, err := inputlimit.Regexp(value); err == nil || errors.Is(err, inputlimit.ErrTooLarge) {
			expressions = append(expressions, "(?:"+value+")")
		}
		if len(expressions) > maxExpressions {
			return nil, problem(http.StatusBadRequest, "invalid filter '%s': the limit is %d regular expressions", key, maxExpressions)
		}
	}
	joined, err := inputlimit.Regexp(strings.Join(expressions, "|"))
	if err != nil {
		return nil, problem(http.StatusBadRequest, "invalid filter '%s': %v", key, err)
	}
	return func(text string) bool {
		return f.any(key, func(part string) bool { return strings.Contains(text, part) }) || expressions != nil && joined.MatchString(text)
	}, nil
}

// maxExpressions limits the time to compile the regular expressions of one filter.
const maxExpressions = 100

// isImage reports whether the value of a filter names an image: by its tag, which is latest if it is
// missing, or by its digest, which can be shortened.
func isImage(wanted, image string) bool {
	_, digest, _ := strings.Cut(image, "@")
	if _, wantedDigest, pinned := strings.Cut(wanted, "@"); pinned {
		return wantedDigest == digest
	}
	if id := strings.TrimPrefix(wanted, "sha256:"); id != "" && strings.HasPrefix(digest, "sha256:"+id) && len(id) >= shortID {
		return true
	}
	return specs.TaggedImage(wanted) != "" && specs.TaggedImage(wanted) == specs.TaggedImage(image)
}

// shortID is the number of digits with which Docker shows an id.
const shortID = 12

// isRepository reports whether the value of a filter is the name of an image without a tag or digest.
func isRepository(wanted, image string) bool {
	return !strings.ContainsAny(path.Base(wanted), ":@") && specs.SameRepository(wanted, image)
}

// labels reports whether all conditions for labels are met, such as KEY or KEY=VALUE.
func (f filters) labels(key string, labels map[string]string) bool {
	for _, condition := range f[key] {
		name, value, exact := strings.Cut(condition, "=")
		if got, ok := labels[name]; !ok || exact && got != value {
			return false
		}
	}
	return true
}
