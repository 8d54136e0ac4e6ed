package view

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// History returns one line for each entry. A heading gives the day and the time zone, also when the
// clocks were set back.
func History(s output.Stream, entries []*warrenv1.HistoryEntry, diffs bool, zone *time.Location) string {
	var b strings.Builder
	var heading string
	for _, e := range entries {
		at, text := e.GetTime().AsTime().In(zone), output.OneLine(e.GetText())
		if day := at.Format("Monday, 2006-01-02 (MST)"); day != heading {
			heading = day
			b.WriteString(s.Paint(output.Strong, day) + "\n")
		}
		if by := output.OneLine(e.GetBy() + texts.WithPrefix(" from ", e.GetCall()["addr"])); e.GetBy() != "" {
			text += " (by " + by + ")"
		}
		if n := e.GetRepeats(); n > 0 {
			text += fmt.Sprintf(" (%d times until %s)", n+1, e.GetLastTime().AsTime().In(zone).Format("Mon 15:04"))
		}
		if e.GetFailure() {
			text = s.Paint(output.Bad, text)
		}
		b.WriteString(s.Paint(output.Faint, at.Format("15:04")) + "  " + text + "\n")
		if diffs {
			b.WriteString(DiffLines(s, "       ", e.GetDiff()))
		}
	}
	return b.String()
}

// DiffLines formats the result of composefile.Diff.
func DiffLines(s output.Stream, indent string, lines []string) string {
	var b strings.Builder
	for _, line := range lines {
		if line = texts.Clean(line, false); strings.HasPrefix(line, "+") {
			line = s.Paint(output.Good, line)
		} else if strings.HasPrefix(line, "-") {
			line = s.Paint(output.Bad, line)
		}
		b.WriteString(indent + line + "\n")
	}
	return b.String()
}

// PastUsage returns the table of `top --since`. Each series has one point.
func PastUsage(all []*warrenv1.FigureSeries, by string) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "KIND", Key: "Kind"}, {Title: "NAME", Key: "Name"}, {Title: "CPUS", Key: "CPUs"}, {Title: "PEAK", Key: "PeakCPUs"},
		{Title: "MEMORY", Key: "Memory"}, {Title: "PEAK", Key: "PeakMemory"},
		{Title: "REQUESTS/S", Key: "Requests"}, {Title: "FAILED", Key: "Failed"}, {Title: "95% WITHIN", Key: "ResponseTime"},
	}}
	load := func(s *warrenv1.FigureSeries) burden {
		p := s.GetPoints()[0]
		return burden{int64(p.GetCpus().GetMean() * 1e9), uint64(p.GetMemoryBytes().GetMean()), uint64(p.GetNetworkBytes().GetMean())}
	}
	all = slices.DeleteFunc(all, func(s *warrenv1.FigureSeries) bool { return s.GetName() == "" || len(s.GetPoints()) == 0 })
	slices.SortStableFunc(all, func(a, b *warrenv1.FigureSeries) int {
		return cmp.Or(cmp.Compare(a.GetObject(), b.GetObject()), load(a).compare(load(b), by))
	})
	for _, s := range all {
		p := s.GetPoints()[0]
		used, web := []string{"-", "-", "-", "-"}, []string{"-", "-", "-"}
		if cpu, memory := p.GetCpus(), p.GetMemoryBytes(); cpu != nil {
			used = []string{cpus(int64(cpu.GetMean() * 1e9)), cpus(int64(cpu.GetPeak() * 1e9)), Memory(int64(memory.GetMean())), Memory(int64(memory.GetPeak()))}
		}
		if rate := p.GetRequests().GetMean(); rate > 0 {
			web = []string{fmt.Sprintf("%.2f", rate), fmt.Sprintf("%.0f%%", 100*p.GetErrors().GetMean()/rate), texts.Seconds(p.GetResponseP95Seconds())}
		}
		row := output.Row{ID: s.GetName(), Name: s.GetName(), Object: s}
		for _, text := range slices.Concat([]string{Object(s.GetObject()), s.GetName()}, used, web) {
			row.Cells = append(row.Cells, cell(text))
		}
		t.Rows = append(t.Rows, row)
	}
	return t
}

// MemoryAdvice proposes a reservation and a limit of memory from a service's hourly figures. The reservation
// covers the peak of nine hours in ten, and the limit is one and a half times the highest peak. It returns ""
// without figures.
func MemoryAdvice(spec *warrenv1.ServiceSpec, series []*warrenv1.FigureSeries) string {
	var peaks []float64
	for _, s := range series {
		for _, p := range s.GetPoints() {
			if p.GetTaskMemoryBytes() > 0 {
				peaks = append(peaks, p.GetTaskMemoryBytes())
			}
		}
	}
	if len(peaks) == 0 {
		return ""
	}
	slices.Sort(peaks)
	usual, highest := peaks[len(peaks)*9/10], peaks[len(peaks)-1]
	rounded := func(bytes float64) int { return 16 * int(math.Ceil(bytes/(16<<20))) }
	text := fmt.Sprintf("\nMemory of one task in the last week: at most %s (data for %d of 168 hours)\n  Proposal: --reserve-memory %dM --limit-memory %dM\n",
		Memory(int64(highest)), len(peaks), rounded(usual), rounded(1.5*highest))
	if limit := float64(spec.GetTask().GetLimits().GetMemoryBytes()); limit > 0 && highest > 0.95*limit {
		text += "  A task has reached the present limit, so it may need more than this.\n"
	}
	return text
}
