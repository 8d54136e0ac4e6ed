//go:build linux

package main

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

const second = time.Second

// lostDatabase returns a timeline without violations. Release 2 is deployed at 10 s. The machine of
// the database has no power from 100 s to 200 s, and Warren says so.
func lostDatabase() *timeline {
	t := &timeline{
		commands: []command{{span: span{10 * second, 20 * second}, text: "stack deploy shop", intent: intent{works: true, release: 2}}},
		changes:  []change{{at: 11 * second, number: 2, release: 2, result: succeeded}},
		faults:   []fault{{span: span{100 * second, 200 * second}, name: "power-cut", machine: "m4", cause: powerCut.cause}},
		alerts: []alert{
			{at: 110 * second, Key: "node", Status: "problem", Object: "node", Name: "m4", Problem: "node m4 is down"},
			{at: 111 * second, Key: "db", Status: "problem", Object: "service", Name: db, text: "shop_db is down, and with it shop_api"},
			{at: 270 * second, Key: "db", Status: "solved"},
		},
		trials:     []trial{{span: span{150 * second, 151 * second}, remedy: "why shop_db"}},
		recoveries: []moment{30 * second, 210 * second},
		stored:     map[string]map[int]bool{db: {}},
		before:     resources{figures: map[string]float64{"goroutines of warren-agent": 300, "rules of m1": 90}},
		after:      resources{figures: map[string]float64{"goroutines of warren-agent": 305, "rules of m1": 90}},
	}
	for n := range 300 {
		at := moment(n) * second
		r := request{span: span{at, at + second/10}, store: db, number: n, release: 2}
		v := view{span: r.span, conditions: map[object]condition{service(api): {State: working}, service(db): {State: working}}}
		if t.faults[0].contains(at) {
			r.failed = db
			v.conditions[service(db)] = condition{State: down, Reason: "waits for node m4"}
			v.conditions[service(api)] = condition{State: degraded, Reason: "depends on shop_db"}
			v.conditions[object{"node", "m4"}] = condition{State: down, Reason: "is down"}
		}
		t.stored[db][n] = r.failed == ""
		t.requests, t.views = append(t.requests, r), append(t.views, v)
	}
	return t
}

func showAlways(t *timeline, o object, c condition) {
	for _, v := range t.views {
		v.conditions[o] = c
	}
}

// announce makes the deploy print a notice, and a request fail at 15 s.
func announce(t *timeline, at moment) {
	t.requests[15].failed = db
	c := &t.commands[0]
	c.interrupts, c.notice, c.output = db, words("pause"), []line{{11 * second, "updating"}, {at, "shop_db will pause"}}
}

// restoreLosing adds a restore of a backup from 50 s, whose tasks stop at 60 s. It loses these writes.
func restoreLosing(first, last int) func(*timeline) {
	return func(t *timeline) {
		t.rewinds = []rewind{{span{50 * second, 60 * second}, 52 * second}}
		for n := first; n <= last; n++ {
			t.stored[db][n] = false
		}
	}
}

func TestChecks(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*timeline)
		check  int // 0 if there is no violation
		text   string
	}{
		"unchanged": {func(*timeline) {}, 0, ""},

		"restore by time":                 {restoreLosing(51, 59), 0, ""},
		"restore loses an earlier write":  {restoreLosing(49, 59), 1, "has lost 1"},
		"write after the restore is lost": {restoreLosing(51, 61), 1, "has lost 1"},
		"restore takes a later backup":    {restoreLosing(55, 59), 1, "has kept 2"},

		"result is rewritten": {func(t *timeline) {
			t.changes = append(t.changes, change{at: 300 * second, number: 1, result: "failed"}, change{at: 300 * second, number: 1, result: succeeded})
		}, 6, "was failed, and later succeeded"},
		"exit code 0 of a failed change": {func(t *timeline) {
			t.changes[0].result = "failed"
			t.changes = append(t.changes, change{at: 15 * second, number: 3, release: 2, automatic: true, result: succeeded})
		}, 6, "the result of change 2 is failed"},
		"bad change succeeds":     {func(t *timeline) { t.commands[0].wrong, t.commands[0].exit = true, 1 }, 6, "change 2 has succeeded"},
		"failed change works":     {func(t *timeline) { t.changes[0].result, t.changes[0].automatic = "failed", true }, 6, "everything works"},
		"another release answers": {func(t *timeline) { t.requests[250].release = 1 }, 6, "release 1 answered"},

		"lost write": {func(t *timeline) { delete(t.stored[db], 50) }, 1, "lost 1 confirmed writes"},

		"failure in a deploy":    {func(t *timeline) { t.requests[15].failed = api }, 2, "without notice from `stack deploy"},
		"failure without action": {func(t *timeline) { t.requests[50].failed = db }, 2, "while nothing was done"},
		"failure after recovery": {func(t *timeline) { t.requests[250].failed = db }, 2, "while nothing was done"},
		"harmless fault":         {func(t *timeline) { t.faults[0].harmless = true }, 2, "during power-cut of m4"},
		"notice in time":         {func(t *timeline) { announce(t, 12*second) }, 0, ""},
		"late notice":            {func(t *timeline) { announce(t, 16*second) }, 2, "without notice"},
		"notice of another service": {func(t *timeline) {
			announce(t, 12*second)
			t.requests[15].failed = etcd
		}, 2, "without notice"},

		"shown as working": {func(t *timeline) { t.views[125].conditions[service(db)] = condition{State: working} }, 3, `shown as "working"`},
		"shown within 20s": {func(t *timeline) { t.views[119].conditions[service(db)] = condition{State: working} }, 0, ""},
		"a third fails": {func(t *timeline) {
			for n := 100; n < 140; n += 3 {
				t.requests = append(t.requests, request{span: t.requests[n].span, failed: etcd})
			}
		}, 3, "requests to shop_etcd have failed"},
		"wrong cause": {func(t *timeline) { showAlways(t, service(db), condition{State: down, Reason: "waits for node m44"}) }, 3, "wrong cause"},
		"dependent":   {func(t *timeline) { showAlways(t, service(api), condition{State: working}) }, 3, "which needs it"},
		"lists fail": {func(t *timeline) {
			t.views = slices.Delete(t.views, 110, 205)
		}, 3, "showed nothing"},
		"late alert":          {func(t *timeline) { t.alerts[1].at = 181 * second; t.alerts[0].text = api }, 3, "no alert names shop_db"},
		"alert solved early":  {func(t *timeline) { t.alerts[2].at = 150 * second; t.alerts[0].text = api }, 3, "no alert names shop_db"},
		"dependent not named": {func(t *timeline) { t.alerts[1].text = db }, 3, "no alert names shop_api"},
		"node not shown":      {func(t *timeline) { showAlways(t, object{"node", "m4"}, condition{State: working}) }, 3, "the node is not shown"},
		"manager not shown":   {func(t *timeline) { t.faults[0].breaksManager = true }, 3, "the manager is not shown"},
		"no alert of node":    {func(t *timeline) { t.alerts = t.alerts[1:] }, 3, "no alert names the node"},
		"alert of another node": {func(t *timeline) {
			t.alerts = append(t.alerts, alert{at: 150 * second, Status: "problem", Object: "node", Name: "m1"})
		}, 3, "without a problem"},
		"alert after recovery": {func(t *timeline) {
			t.alerts = append(t.alerts, alert{at: 215 * second, Status: "problem", Object: "node", Name: "m4"})
		}, 3, "without a problem"},
		"alert of a good deploy": {func(t *timeline) {
			t.alerts = append(t.alerts, alert{at: 15 * second, Status: "problem", Object: "service", Name: api})
		}, 3, "without a problem"},

		"old release answers": {func(t *timeline) { t.requests[21].release = 1 }, 4, "release 1 answered"},
		"failure after exit code 0": {func(t *timeline) {
			announce(t, 12*second)
			t.requests[21].failed = db
		}, 4, "a request to shop_db failed"},
		"bad deploy succeeds": {func(t *timeline) { t.commands[0].wrong = true }, 4, "its input is bad"},
		"good deploy fails":   {func(t *timeline) { t.commands[0].exit = 1 }, 4, "nothing was in its way"},
		"deploy fails in a fault": {func(t *timeline) {
			t.commands[0].exit, t.commands[0].span = 1, span{120 * second, 130 * second}
		}, 0, ""},
		"remedy unknown": {func(t *timeline) { t.trials[0].exit = 2 }, 4, "not accepted"},
		"remedy refused": {func(t *timeline) { t.trials[0].exit = 1 }, 4, "not accepted"},
		"remedy finds the problem": {func(t *timeline) {
			t.trials[0].exit, t.trials[0].remedy = 1, "network check"
		}, 0, ""},
		"remedy outdated by a repair": {func(t *timeline) {
			t.trials[0].exit, t.trials[0].to = 1, 201*second
		}, 0, ""},
		"expectation": {func(t *timeline) { t.expectations = []expectation{{what: "it works", problem: "no"}} }, 4, "expected that it works"},

		"failure in an overload": {func(t *timeline) {
			t.requests[15].failed, t.overloads = api, []span{{10 * second, 15 * second}}
		}, 0, ""},
		"failure in the round after an overload": {func(t *timeline) {
			t.requests[50].failed, t.overloads = api, []span{{10 * second, 15 * second}}
		}, 2, "while nothing was done"},
		"lost write in an overload": {func(t *timeline) {
			t.stored[db][15], t.overloads = false, []span{{10 * second, 15 * second}}
		}, 1, "lost 1"},

		"goroutines leak": {func(t *timeline) { t.after.figures["goroutines of warren-agent"] = 400 }, 5, "300 at the beginning"},
		"rule left":       {func(t *timeline) { t.after.figures["rules of m1"]++ }, 5, "rules of m1"},
		"rule missing":    {func(t *timeline) { t.after.figures["rules of m1"]-- }, 5, "rules of m1"},
	} {
		t.Run(name, func(t *testing.T) {
			timeline := lostDatabase()
			c.change(timeline)
			found := violations(timeline)
			if c.check == 0 && len(found) == 0 {
				return
			}
			if len(found) != 1 || found[0].check != c.check || !strings.Contains(found[0].text, c.text) {
				t.Fatalf("got %v, want one violation of check %d with %q", found, c.check, c.text)
			}
			if !strings.Contains(render(timeline), found[0].String()) {
				t.Error("the printed timeline lacks the violation")
			}
		})
	}
}

func TestRoundWaitsForUnansweredRequests(t *testing.T) {
	timeline := new(timeline)
	for number := 1; number <= 20; number++ {
		for _, store := range []string{db, etcd, ""} {
			timeline.requests = append(timeline.requests, request{span: span{from: moment(number)}, store: store, number: number})
		}
	}
	if err := timeline.succeedSince(10); err != nil {
		t.Fatal(err)
	}
	timeline.requests = slices.Delete(timeline.requests, 30, 31)
	if timeline.succeedSince(10) == nil {
		t.Error("the round has ended while a request could still fail")
	}
}

func plan(t *testing.T, seed uint64, only string) (rounds [][]step) {
	p, err := newPlanner(seed, only)
	if err != nil {
		t.Fatal(err)
	}
	for range 10 * len(actions) {
		rounds = append(rounds, p.next())
	}
	return rounds
}

func TestPlanDependsOnlyOnSeed(t *testing.T) {
	if !reflect.DeepEqual(plan(t, 1, ""), plan(t, 1, "")) || reflect.DeepEqual(plan(t, 1, ""), plan(t, 2, "")) {
		t.Error("a seed must have one plan, and another seed another plan")
	}
}

func TestPlanUsesAllActionsAndKeepsMajority(t *testing.T) {
	first, pairs := map[string]bool{}, 0
	for i, steps := range plan(t, 1, "") {
		if i < len(actions) {
			first[steps[0].name] = true
		}
		pairs += len(steps) - 1
		if len(filter(steps, func(s step) bool { return s.uses >= machines && s.machine != worker })) > 1 {
			t.Errorf("%v can harm two managers", steps)
		}
	}
	if len(first) != len(actions) || pairs < len(actions) {
		t.Errorf("the first rounds use %d of %d actions, and there are %d pairs", len(first), len(actions), pairs)
	}
}

func TestPlanWithChosenActions(t *testing.T) {
	for _, s := range slices.Concat(plan(t, 1, "cable,deploy")...) {
		if s.name != "cable" && s.name != "deploy" {
			t.Fatalf("the plan contains %v", s)
		}
	}
	if _, err := newPlanner(1, "cabel"); err == nil {
		t.Error("an unknown action was accepted")
	}
}

func TestHarmlessFormOfRemedies(t *testing.T) {
	const update = "Usage: warrenctl service update <service> [flags]\n  --image=IMAGE  Image.\n  --force  Replace.\n  --dry-run  Plan.\n"
	for _, c := range []struct{ remedy, help, want string }{
		{"why web", "Usage: warrenctl why <command>", "why web"},
		{"service logs -f web", "Usage: warrenctl service logs <service>", ""},
		{"volume rm", "Usage: warrenctl volume rm [flags] <volume> ...\n  --dry-run  Plan.", ""},
		{"node rm ls", "Usage: warrenctl node rm <node>\n  --force  Not with --dry-run.", ""},
		{"service update web --force", update, "service update web --dry-run --force"},
		{"service update web --image", update, ""},
		{"service update NAME --force", update, ""},
		{"service update", update, ""},
		{"service update web --forc", update, "the command has no flag --forc"},
	} {
		args, err := harmlessForm(strings.Fields(c.remedy), c.help)
		got := strings.Join(args, " ")
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.remedy, got, c.want)
		}
	}
}

func TestCountRulesCountsElements(t *testing.T) {
	count, err := countRules([]byte(`{"nftables": [{"rule": {"handle": 1}}, {"set": {"elem": ["a", ["b", "c"]]}}]}`))
	if count != 4 || err != nil {
		t.Errorf("got %v, %v; want 4", count, err)
	}
}
