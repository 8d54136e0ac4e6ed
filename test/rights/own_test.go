package rights_test

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/trust/access"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const ownTable = "testdata/own.txt"

// otherStack matches the name of the stack bank, but not a part of a random id. In protobuf, the byte
// before the name is its length.
var otherStack = regexp.MustCompile(`bank[_/.]|\x04bank|of-bank`)

func TestOperatorOfStackSeesNoOtherStack(t *testing.T) {
	w := newWorld(t)
	for _, r := range readRows(t, ownTable) {
		c := w.callers[slices.IndexFunc(w.callers, func(c *caller) bool { return c.name == r.who })]
		ways := waysOf(r.request)
		if c == w.admin {
			ways = ways[:1]
		}
		for _, way := range ways {
			got := w.send(c, way, r.request, "shop", r.proof)
			if got.status >= http.StatusBadRequest || !strings.Contains(got.text, r.proof) {
				t.Errorf("%s:%d: on %s: %d %.300q", ownTable, r.line, way, got.status, got.text)
			}
			if at := otherStack.FindStringIndex(got.text); at != nil && c != w.admin {
				t.Errorf("%s:%d: on %s, the answer contains %.60q", ownTable, r.line, way, got.text[at[0]:])
			}
		}
	}
}

func TestEachReadOfStackOperatorHasRow(t *testing.T) {
	// These calls read no objects of stacks, or only the blobs that table.txt checks.
	others := strings.Fields("GetVersion Renew GetInternalCA DryRun ResolveImage ListNewerImages CheckBlobs ReadBlob GetUpload")
	rows := readRows(t, ownTable)
	for name, method := range methods() {
		declared := access.Declared(method)
		reads := slices.Contains(declared.GetRoles(), warrenv1.Role_ROLE_STACK_OPERATOR) && !declared.GetWrite()
		tries := func(r row) bool { return r.who == "shop" && strings.HasPrefix(r.request, name+" ") }
		if reads && !slices.Contains(others, name) && !slices.ContainsFunc(rows, tries) {
			t.Errorf("the operator of a stack may call %s: add a row to %s", name, ownTable)
		}
	}
}
