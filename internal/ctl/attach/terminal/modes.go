package terminal

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// modes tracks the private modes of the user's terminal that a program has changed, such as the
// alternate screen of vi (1049), the hidden cursor (25) and reports of the mouse (1000). Programs set
// them with ESC [ ? NUMBER;… h and reset them with l; see "DEC Private Mode Set" in xterm's
// ctlseqs. A program that loses its connection or is killed cannot reset them.
type modes struct {
	on       map[int]bool
	sequence []byte // the current sequence, without ESC [ ?
	state    int    // how many characters of ESC [ ? were read
}

// onByDefault contains the modes that are on in a new terminal: automatic line breaks and the cursor.
var onByDefault = map[int]bool{7: true, 25: true}

// maxSequence limits how much of a sequence is stored.
const maxSequence = 64

// watch reads the output of the program.
func (m *modes) watch(data []byte) {
	const start = "\x1b[?"
	for _, b := range data {
		switch {
		case m.state < len(start):
			switch b {
			case start[m.state]:
				m.state++
			case start[0]:
				m.state = 1
			default:
				m.state = 0
			}
		case (b >= '0' && b <= '9' || b == ';') && len(m.sequence) < maxSequence:
			m.sequence = append(m.sequence, b)
		default:
			if b == 'h' || b == 'l' {
				m.set(string(m.sequence), b == 'h')
			}
			m.state, m.sequence = 0, m.sequence[:0]
		}
	}
}

func (m *modes) set(numbers string, on bool) {
	for number := range strings.SplitSeq(numbers, ";") {
		n, err := strconv.Atoi(number)
		switch {
		case err != nil:
		case on == onByDefault[n]:
			delete(m.on, n)
		default:
			if m.on == nil {
				m.on = map[int]bool{}
			}
			m.on[n] = on
		}
	}
}

// reset returns the sequences that reset the changed modes. It returns an empty text if the program
// has reset them itself.
func (m *modes) reset() string {
	if len(m.on) == 0 {
		return ""
	}
	var b strings.Builder
	for _, n := range slices.Sorted(maps.Keys(m.on)) {
		b.WriteString("\x1b[?" + strconv.Itoa(n))
		if m.on[n] {
			b.WriteByte('l')
		} else {
			b.WriteByte('h')
		}
	}
	m.on = nil
	return b.String() + "\x1b[0m\x1b>" // also normal colours, and the normal keypad
}
