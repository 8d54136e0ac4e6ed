package requestcheck

import (
	"maps"
	"slices"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// The new revision is clearly worse only with so many failures, from so many clients.
	minFailures, minClients = 5, 3
	// worseChance is the highest p-value at which the new revision is clearly worse. It is far below
	// the 1 in 1,000 rollouts that may be rolled back by mistake, because the test is repeated with
	// each report.
	worseChance = 1e-4
	// suspectChance is the highest p-value at which the rollout waits for more requests.
	suspectChance = 0.25
	// With many requests, even a tiny difference is no chance. So the new revision must also fail
	// minRatio times as often as the old one, and a larger part of its requests: `margin`, or
	// youngMargin for the requests of young tasks.
	minRatio, margin, youngMargin = 1.5, 0.02, 0.1
	// confirmingChance is the highest p-value for the tests that only confirm a result: that the
	// margin is exceeded, and those of the old revision's last requests.
	confirmingChance = 3e-3
	// enoughRequests is how many requests each revision needs for the verdict "not worse".
	enoughRequests = 20
)

const (
	tooFew     = warrenv1.RequestVerdict_REQUEST_VERDICT_TOO_FEW
	notWorse   = warrenv1.RequestVerdict_REQUEST_VERDICT_NOT_WORSE
	suspect    = warrenv1.RequestVerdict_REQUEST_VERDICT_SUSPECT
	worse      = warrenv1.RequestVerdict_REQUEST_VERDICT_WORSE
	fewClients = warrenv1.RequestVerdict_REQUEST_VERDICT_FEW_CLIENTS
	oldFailing = warrenv1.RequestVerdict_REQUEST_VERDICT_OLD_FAILING
)

// Compare returns the verdict about one rollout with its numbers. `reports` contains the latest
// counts of each warren-ingress process.
func Compare(reports []*warrenv1.RequestCounts) *warrenv1.RequestComparison {
	byShare := map[uint32]period{}
	var alone period
	var latest tally
	for _, r := range reports {
		alone.old.add(r.GetEarlier())
		latest.add(r.GetLatest())
		for _, m := range r.GetPeriods() {
			if m.GetShare() >= 100 {
				alone.new.add(m.GetNew())
				continue
			}
			p := byShare[m.GetShare()]
			p.new.add(m.GetNew())
			p.old.add(m.GetOld())
			byShare[m.GetShare()] = p
		}
	}
	var together []period
	for _, share := range slices.Sorted(maps.Keys(byShare)) {
		together = append(together, byShare[share])
	}
	// If the revisions have run side by side, ignore the requests after the last old task has
	// stopped. In that time, a failure of a database would look like a failure of the new revision.
	if c := judge(together); c.GetNewRequests()+c.GetOldRequests() >= minFailures || alone.new.requests == 0 {
		return c
	}
	return judgeAlone(alone, latest)
}

// judgeAlone compares the new revision with the minutes before. `latest` contains the last requests
// of these minutes. They show whether the failures had already begun.
func judgeAlone(p period, latest tally) *warrenv1.RequestComparison {
	c := judge([]period{p})
	c.Earlier = true
	if c.GetVerdict() != worse && c.GetVerdict() != suspect {
		return c
	}
	others := max(0, p.old.requests-latest.requests)
	othersFailed := min(max(0, p.old.failed-latest.failed), others)
	switch {
	case chance(table{latest.requests, latest.failed, others, othersFailed}) <= confirmingChance:
		c.Verdict = oldFailing
	case chance(table{p.new.requests - p.new.excused, p.new.counted(discount{}), latest.requests, latest.failed}) > confirmingChance:
		c.Verdict = suspect
	}
	return c
}

// judge returns the verdict about some periods.
func judge(periods []period) *warrenv1.RequestComparison {
	c := &warrenv1.RequestComparison{Verdict: notWorse}
	for _, p := range periods {
		c.NewRequests, c.NewFailed = c.NewRequests+uint64(p.new.requests), c.NewFailed+uint64(p.new.failed)
		c.OldRequests, c.OldFailed = c.OldRequests+uint64(p.old.requests), c.OldFailed+uint64(p.old.failed)
	}
	loudest, clients := loudestClient(periods)
	switch e := examine(periods, loudest); {
	case e.clear && clients >= minClients:
		c.Verdict = worse
	case e.clear && e.failures >= enoughRequests: // a third client would have appeared by now
		c.Verdict = fewClients
	case e.suspicious:
		c.Verdict = suspect
	case loudest.part > 0 && examine(periods, discount{}).clear:
		c.Verdict = fewClients
	case min(c.NewRequests, c.OldRequests) < enoughRequests:
		c.Verdict = tooFew
	}
	return c
}

// evidence says how sure it is that the new revision is worse.
type evidence struct {
	failures          int64 // of the new revision, that count
	suspicious, clear bool
}

func examine(periods []period, d discount) (e evidence) {
	var tables []table
	var requests int64
	var expected, extra float64 // failures at the old revision's rate, and within the margin
	for _, p := range periods {
		if p.new.requests == 0 || p.old.requests == 0 {
			continue
		}
		t := table{p.new.requests, p.new.counted(d), p.old.requests, p.old.counted(d)}
		// In the table, excused requests count as successes: both revisions must cover the same time.
		// For the size of the difference, they do not count.
		n := p.new.requests - p.new.excused
		tables, requests, e.failures = append(tables, t), requests+n, e.failures+t.newFailed
		expected += float64(t.oldFailed) / float64(t.oldRequests) * float64(n)
		extra += margin*float64(n) + (youngMargin-margin)*float64(max(0, p.new.young-p.new.excused))
	}
	tolerated := max(expected+extra, minRatio*expected)
	if e.failures < 2 || float64(e.failures) <= tolerated {
		return e
	}
	p := chance(tables...)
	e.suspicious = p <= suspectChance
	e.clear = p <= worseChance && e.failures >= minFailures &&
		chanceAtRate(requests, e.failures, tolerated/float64(requests)) <= confirmingChance
	return e
}
