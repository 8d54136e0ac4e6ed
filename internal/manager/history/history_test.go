package history

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/figures"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const password = "correct-horse-battery"

func newHistory(t *testing.T, objects ...state.Object) *History {
	t.Helper()
	db := historydb.New(t.TempDir(), func() string { return "cluster" }, slog.New(slog.DiscardHandler))
	t.Cleanup(func() { db.Close() })
	return New(Options{
		Store: statetest.New(t, append(objects, statetest.Cluster(), statetest.Node("n1"))...), DB: db,
		Secret: func(state.Snapshot, string, uint64) ([]byte, error) {
			return []byte("USER=a\nPASSWORD=" + password + "\n"), nil
		},
	})
}

func (h *History) note(ago time.Duration, e *warrenv1.HistoryEntry) {
	e.Time = timestamppb.New(time.Now().Add(-ago))
	h.add(historydb.Entry{HistoryEntry: e, Table: historydb.Events}, "")
}

func (h *History) lines(t *testing.T, role warrenv1.Role, req *warrenv1.ListHistoryRequest) (lines []string) {
	t.Helper()
	for more := true; more; more = req.GetPageToken() != "" {
		res, err := h.ListHistory(caller.With(t.Context(), caller.Caller{Role: role, Name: "ann"}), req)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range res.GetEntries() {
			lines = append(lines, e.GetText())
		}
		req.PageToken = res.GetNextPageToken()
	}
	return lines
}

func TestRightsToEntries(t *testing.T) {
	h := newHistory(t, &warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop", CreatedAt: timestamppb.Now()}},
		&warrenv1.User{Meta: &warrenv1.Meta{Id: "ann"}, Stacks: []string{"shop"}})
	h.note(time.Hour, &warrenv1.HistoryEntry{Stack: "shop", Text: "earlier"})
	h.note(0, &warrenv1.HistoryEntry{Stack: "shop", Text: "own"})
	h.note(0, &warrenv1.HistoryEntry{Stack: "bank", Text: "other"})
	h.note(0, &warrenv1.HistoryEntry{Stack: "shop", Text: "call", Kind: warrenv1.HistoryKind_HISTORY_KIND_CALL})
	for role, want := range map[warrenv1.Role]string{
		warrenv1.Role_ROLE_ADMIN: "[call other own earlier]", warrenv1.Role_ROLE_OPERATOR: "[other own earlier]", warrenv1.Role_ROLE_STACK_OPERATOR: "[own]",
	} {
		if got := fmt.Sprint(h.lines(t, role, &warrenv1.ListHistoryRequest{All: true})); got != want {
			t.Errorf("%v sees %s, want %s", role, got, want)
		}
	}
}

func TestServiceHasDeploysOfItsOwnStackOnly(t *testing.T) {
	h := newHistory(t, statetest.Replicated("shop_test_web", 1, func(s *warrenv1.Service) {
		s.Spec.Labels = map[string]string{specs.StackLabel: "shop_test"}
	}))
	h.note(0, &warrenv1.HistoryEntry{Stack: "shop", Text: "other"})
	h.note(0, &warrenv1.HistoryEntry{Stack: "shop_test", Text: "own"})
	req := &warrenv1.ListHistoryRequest{All: true, Of: &warrenv1.HistorySelection{Name: "shop_test_web"}}
	if got := fmt.Sprint(h.lines(t, warrenv1.Role_ROLE_ADMIN, req)); got != "[own]" {
		t.Errorf("got %s, want [own]", got)
	}
}

func TestCrashLoopIsOneLine(t *testing.T) {
	h := newHistory(t)
	const crashes = 2500
	for i := range uint32(crashes) {
		event := &warrenv1.Event{Object: warrenv1.EventObject_EVENT_OBJECT_TASK, Attempt: i}
		h.note(time.Duration(crashes-i)*time.Second, &warrenv1.HistoryEntry{Text: fmt.Sprint("attempt ", i), Failure: true, Event: event})
	}
	if got := h.entries[crashes-1].Table; got != historydb.Repeats && h.entries[crashes/2].Table != historydb.Repeats { // midnight resets the count
		t.Errorf("the last crash is in the table %v", got)
	}
	if got := h.lines(t, warrenv1.Role_ROLE_VIEWER, &warrenv1.ListHistoryRequest{}); fmt.Sprint(got) != "[attempt 0]" {
		t.Errorf("the story has %d lines", len(got))
	}
	if got := h.lines(t, warrenv1.Role_ROLE_VIEWER, &warrenv1.ListHistoryRequest{All: true}); len(got) != crashes {
		t.Errorf("the pages have %d entries, want %d", len(got), crashes)
	}
}

func TestClearChangesOfFiguresAreListed(t *testing.T) {
	h := newHistory(t, statetest.Replicated("web", 1))
	for i, wait := range []int{80, 80, 110, 80, 2048, 2048} {
		p := figures.Point{figures.WebMinutes: 1}
		for range 100 {
			p.Count(time.Duration(wait)*time.Millisecond, false)
		}
		age := durationpb.New(time.Duration(10-i) * time.Minute)
		h.Measured("n1", &warrenv1.MinuteFigures{Age: age, Services: map[string][]byte{"web": p.Encode()}})
	}
	h.writeReports()
	got := h.lines(t, warrenv1.Role_ROLE_VIEWER, &warrenv1.ListHistoryRequest{Of: &warrenv1.HistorySelection{Name: "web"}})
	if want := "[web: response time 80 ms → 2.0 s (95 % of requests)]"; fmt.Sprint(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSecretsStayOutOfTexts(t *testing.T) {
	const kind = warrenv1.SecretKind_SECRET_KIND_SECRET
	web := statetest.Replicated("web", 1, func(s *warrenv1.Service) {
		s.Spec.Task.Container.Secrets = []*warrenv1.SecretUse{{Kind: kind, Name: "db"}}
	})
	h := newHistory(t, web, statetest.Revision(web), &warrenv1.Secret{
		Meta: &warrenv1.Meta{Id: specs.SecretID(kind, "db")}, Spec: &warrenv1.SecretSpec{Kind: kind, Name: "db"}, Versions: []*warrenv1.SecretVersion{{Number: 1}},
	})
	for _, c := range [][3]string{
		{"web", "down: wrong " + password + "!", "down: wrong [hidden]!"},
		{"web", "down: " + password[:15] + "…", "down: [hidden]"},
		{"web", "down: a crash", "down: a crash"},
		{"other", "guess: " + password, "guess: " + password},
	} {
		if got := h.withoutSecrets(h.Store.Snapshot(), &warrenv1.HistoryEntry{Service: c[0]}, c[1]); got != c[2] {
			t.Errorf("got %q, want %q", got, c[2])
		}
	}
}

func TestDiffHidesEnvironmentValues(t *testing.T) {
	spec := func(value string) *warrenv1.StackSpec {
		s := statetest.Replicated("web", 1).GetSpec()
		s.Task.Container.Env = []string{"KEY=first\n" + value + ": x", "TOKEN=" + value}
		return &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{s}}
	}
	e := &warrenv1.HistoryEntry{}
	describe(e, spec("old"), spec(password))
	if got := strings.Join(e.GetDiff(), "\n"); strings.Contains(got, password) || !strings.Contains(got, "TOKEN") || !strings.Contains(got, "KEY") {
		t.Errorf("the diff is\n%s", got)
	}
}

func TestBriefRecoveryIsNotRecorded(t *testing.T) {
	h := newHistory(t)
	stateWith := func(outage *warrenv1.RouteOutage) state.Snapshot {
		web := statetest.Replicated("web", 1, func(s *warrenv1.Service) { s.Outage = outage })
		task := statetest.Task("t1", "web", 1, "n1", statetest.In(warrenv1.TaskState_TASK_STATE_RUNNING))
		return statetest.New(t, statetest.Cluster(), statetest.Node("n1"), web, statetest.Revision(web), task).Snapshot()
	}
	down, degraded, works := stateWith(&warrenv1.RouteOutage{Total: true}), stateWith(&warrenv1.RouteOutage{}), stateWith(nil)
	known := map[string]problem{}
	for i, s := range []state.Snapshot{works, degraded, down, degraded, works, down, works, works, works, works} {
		h.compareConditions(s, known, time.Now().Add(time.Duration(i)*10*time.Second))
	}
	var got []string
	for _, e := range h.entries {
		got = append(got, texts.Enum(e.GetState()))
	}
	if fmt.Sprint(got) != "[degraded down working]" {
		t.Errorf("the history has %v", got)
	}
}
