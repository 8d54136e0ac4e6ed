package command

import (
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
)

const (
	// meterPause is the time between two updates of a meter.
	meterPause = 100 * time.Millisecond
	// speedAfter is how long a transfer must take before its speed is meaningful.
	speedAfter = time.Second
)

// Meter shows on a terminal how many bytes have been transferred, how fast, and how long the rest
// will take.
type Meter struct {
	On    output.Stream
	verb  string
	Delay time.Duration // before the meter appears
	Total int64         // 0 if it is not known
	count int64
	Note  string // what happens now, if it is more than the transfer
	began time.Time
	shown time.Time
}

// NewMeter returns a meter whose line starts with a verb.
func NewMeter(on output.Stream, verb string) *Meter {
	return &Meter{On: on, verb: verb, began: time.Now()}
}

// Write implements io.Writer.
func (m *Meter) Write(b []byte) (int, error) {
	m.Show(m.count+int64(len(b)), m.Total)
	return len(b), nil
}

// Show updates the meter.
func (m *Meter) Show(count, total int64) {
	m.count, m.Total = count, total
	if m.On.Terminal && time.Since(m.shown) >= meterPause && time.Since(m.began) >= m.Delay {
		m.shown = time.Now()
		fmt.Fprintf(m.On, "\r\x1b[K%s", m.line(m.shown.Sub(m.began)))
	}
}

// line returns the text that the meter shows. The parameter `took` is the duration of the transfer
// so far.
func (m *Meter) line(took time.Duration) string {
	line := view.Memory(m.count)
	if m.Total > 0 {
		line += " of " + view.Memory(max(m.Total, m.count))
	}
	line += " " + m.verb
	if m.Note != "" {
		return line + ", " + m.Note
	}
	if took < speedAfter || m.count == 0 {
		return line
	}
	line += fmt.Sprintf(", %s/s", view.Memory(int64(float64(m.count)/took.Seconds())))
	if m.Total > m.count && m.count >= m.Total/1000 { // earlier estimates can be absurd
		left := time.Duration(float64(took) * float64(m.Total-m.count) / float64(m.count))
		line += fmt.Sprintf(", %s left", left.Round(time.Second))
	}
	return line
}

// End removes the meter from the terminal.
func (m *Meter) End() {
	if m.On.Terminal && !m.shown.IsZero() {
		fmt.Fprint(m.On, "\r\x1b[K")
		m.shown = time.Time{}
	}
}

// PieceBytes is the number of bytes of a backup in one message.
const PieceBytes = 256 << 10
