package requestcheck

import "math"

// maxExact limits the number of possible outcomes for which chance computes the exact value. The
// time grows with the square of this number, to a few milliseconds.
const maxExact = 2000

// table contains the requests of two groups, and how many of them have failed.
type table struct{ newRequests, newFailed, oldRequests, oldFailed int64 }

// limits returns how many of the table's failures the new revision can have at least and at most.
func (t table) limits() (least, most int64) {
	failed := t.newFailed + t.oldFailed
	return max(0, failed-t.oldRequests), min(failed, t.newRequests)
}

// chance returns the probability that the new revision has at least so many failures in total, if
// the failures of each table are spread over its requests at random. For one table, this is the
// p-value of the one-sided Fisher's exact test. For several tables, it is the stratified form of
// this test.
func chance(tables ...table) float64 {
	var observed, outcomes int64 // both without the failures that the new revision must have
	var excess float64           // how many failures more than expected
	for _, t := range tables {
		if least, most := t.limits(); most > least {
			observed, outcomes = observed+t.newFailed-least, outcomes+most-least
			share := float64(t.newRequests) / float64(t.newRequests+t.oldRequests)
			excess += float64(t.newFailed) - share*float64(t.newFailed+t.oldFailed)
		}
	}
	if outcomes > maxExact {
		// Hoeffding's inequality, which also holds for samples without replacement, gives an upper
		// limit.
		return math.Exp(-2 * max(excess, 0) * excess / float64(outcomes))
	}
	sum := []float64{1}
	for _, t := range tables {
		sum = convolve(sum, t.distribution())
	}
	p := 0.0
	for _, probability := range sum[observed:] {
		p += probability
	}
	return min(p, 1)
}

// chanceAtRate returns the probability of at least so many failures, if each request fails with a
// known probability. This is the binomial test: Fisher's test gives the same result if the second
// group is very large.
func chanceAtRate(requests, failed int64, rate float64) float64 {
	const large = 1 << 30
	return chance(table{requests, failed, large, int64(rate * large)})
}

// distribution returns the probability of each number of failures within the table's limits: the
// hypergeometric distribution.
func (t table) distribution() []float64 {
	least, most := t.limits()
	failed := t.newFailed + t.oldFailed
	all := logChoose(t.newRequests+t.oldRequests, failed)
	p := make([]float64, 0, most-least+1)
	for k := least; k <= most; k++ {
		p = append(p, math.Exp(logChoose(t.newRequests, k)+logChoose(t.oldRequests, failed-k)-all))
	}
	return p
}

// logChoose returns the natural logarithm of the binomial coefficient.
func logChoose(n, k int64) float64 { return logFactorial(n) - logFactorial(k) - logFactorial(n-k) }

func logFactorial(n int64) float64 {
	v, _ := math.Lgamma(float64(n + 1))
	return v
}

// convolve returns the distribution of the sum of two independent numbers.
func convolve(a, b []float64) []float64 {
	sum := make([]float64, len(a)+len(b)-1)
	for i, x := range a {
		for j, y := range b {
			sum[i+j] += x * y
		}
	}
	return sum
}
