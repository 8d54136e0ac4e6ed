// Package rights_test checks who can do what, on every way into a cluster. Each kind of caller sends each
// request of testdata/table.txt to a real manager with simulated nodes. That file explains its rows.
package rights_test

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
)

// row is a line of the table.
type row struct {
	line    int
	heading string
	who     string // the lowest ranks that may make the request
	request string
	proof   string // a text that the answer contains if the request has achieved its aim
}

// readRows reads a file in the format of testdata/table.txt.
func readRows(t *testing.T, path string) (rows []row) {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var heading string
	var macros []string
	lines := strings.Split(string(text), "\n")
	for i := 0; i < len(lines); i++ {
		r, parts := row{line: i + 1, heading: heading}, []string{lines[i]}
		for ; i+1 < len(lines) && strings.HasPrefix(lines[i+1], " "); i++ {
			parts = append(parts, strings.TrimSpace(lines[i+1]))
		}
		line := strings.NewReplacer(macros...).Replace(strings.Join(parts, " "))
		switch name, value, _ := strings.Cut(line, " = "); {
		case strings.HasPrefix(line, "== "):
			heading = line[len("== "):]
		case strings.HasPrefix(line, "@"):
			macros = append(macros, name, value)
		case line != "" && line[0] != '#':
			columns := strings.Split(line+"||", "|")
			r.who, r.request, r.proof = strings.TrimSpace(columns[0]), strings.TrimSpace(columns[1]), strings.TrimSpace(columns[2])
			if names, many := strings.CutPrefix(r.request, "calls "); many {
				for r.request = range strings.FieldsSeq(names) {
					rows = append(rows, r)
				}
			} else {
				rows = append(rows, r)
			}
		}
	}
	return rows
}

const table = "testdata/table.txt"

// The ranks of callers. A higher rank on a ladder may do everything that a lower one may do.
var ladders = [][]string{{"read", "viewer", "operator", "admin"}, {"deployer", "shop"}, {"node"}, {"manager"}, {"local"}, {"nobody"}}

// noRank is the rank of callers who may do nothing.
const noRank = ""

// allows reports whether the row lets a rank make the request about a stack.
func (r row) allows(rank, stack string) bool {
	for lowest := range strings.FieldsSeq(r.who) {
		switch {
		case lowest == "anybody":
			return rank != noRank
		case lowest == "near" && stack == "shop":
			lowest = "read"
		case lowest == "near":
			lowest = "viewer"
		case stack == "bank" && (lowest == "deployer" || lowest == "shop"):
			continue
		}
		at := slices.IndexFunc(ladders, func(ladder []string) bool { return slices.Contains(ladder, lowest) })
		if at < 0 {
			panic(fmt.Sprintf("%s:%d: there is no rank %s", table, r.line, lowest))
		}
		if slices.Index(ladders[at], rank) >= slices.Index(ladders[at], lowest) {
			return true
		}
	}
	return false
}

func TestEachCallerOnEachWayIn(t *testing.T) {
	w := newWorld(t)
	for _, r := range readRows(t, table) {
		w.try(r, "shop")
		if strings.Contains(r.request+r.proof, "$stack") {
			w.try(r, "bank")
		}
	}
}

// attempt is a request of one caller on one way.
type attempt struct {
	caller *caller
	way    way
}

// try lets all callers make a request: first those who may not, so that the object is still there.
func (w *world) try(r row, stack string) {
	var allowed, forbidden []attempt
	for _, way := range waysOf(r.request) {
		for _, c := range w.callers {
			if r.allows(c.rankOn(way), stack) && (!c.readOnly || strings.HasPrefix(r.request, "GET ")) {
				allowed = append(allowed, attempt{c, way})
			} else if r.who != "anybody" {
				forbidden = append(forbidden, attempt{c, way})
			}
		}
	}
	report := func(a attempt, problem string, got answer) {
		w.Errorf("%s:%d: %s, on %s, stack %s: %s: %.60s: %d %.300q", table, r.line, a.caller.name, a.way, stack, problem, r.request, got.status, got.text)
	}
	send := func(a attempt) (got answer, achieved bool) {
		proof := w.fill(r.proof, stack)
		got = w.send(a.caller, a.way, r.request, stack, proof)
		if strings.Contains(got.text, secretValue) || strings.Contains(got.text, encode(secretValue)) {
			report(a, "the answer contains the value of a secret", got)
		}
		return got, got.status < http.StatusBadRequest && strings.Contains(got.text, proof)
	}

	unclear := map[attempt]answer{}
	for _, a := range forbidden {
		if got, achieved := send(a); achieved {
			report(a, "succeeds without the right", got)
		} else if !got.refused() {
			unclear[a] = got
		}
	}
	works, exists := false, true
	for _, a := range allowed {
		got, achieved := send(a)
		if got.refused() || r.proof != "" && !achieved {
			report(a, "fails despite the right", got)
		}
		works, exists = works || achieved, exists && got.status != http.StatusNotFound
		if achieved && (strings.HasPrefix(r.request, "DELETE ") || strings.HasPrefix(r.request, "Delete")) {
			break
		}
	}
	// If the request fails for everybody, only a refusal or a hidden object shows that rights were checked.
	for a, got := range unclear {
		hidden := got.status == http.StatusNotFound && (exists || a.caller.task != "" && a.way != docker)
		if !works && !hidden && r.who != "nobody" {
			report(a, "is not refused for lack of rights", got)
		}
	}
}
