package logs

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestFiltersSeeWholeLongLines(t *testing.T) {
	store := openStore(t)
	w := openWriter(t, store, "task", nil)
	w.put(func(put func(entry)) {
		for _, text := range []string{"needle 0", "ERROR a~", "hay~", "b", "a nee~", "!other needle", "dle", "hay~", "hay", "open needle~"} {
			text, partial := strings.CutSuffix(text, "~")
			e := entry{time: at(0), stream: stdout, text: []byte(text), partial: partial}
			if text[0] == '!' {
				e.stream = stderr
			}
			put(e)
		}
	})
	expect(t, read(t, store, "task", &warrenv1.LogSelection{Grep: "needle"}), "needle 0", "!other needle", "a needle", "open needle~")
	expect(t, read(t, store, "task", &warrenv1.LogSelection{Grep: "a needle$", Tail: new(uint32(1))}), "a needle")
	expect(t, read(t, store, "task", &warrenv1.LogSelection{Grep: "0|ahayb", Tail: new(uint32(1))}), "ERROR ahayb")
	expect(t, read(t, store, "task", &warrenv1.LogSelection{Level: warrenv1.LogLevel_LOG_LEVEL_ERROR, Tail: new(uint32(1))}), "ERROR ahayb")

	w.WriteLines([][]byte{[]byte("end"), []byte(strings.Repeat("x", 3<<20) + "pin")})
	got := read(t, store, "task", &warrenv1.LogSelection{Grep: "pin$", Tail: new(uint32(1))})
	if len(got) != 1 || !strings.HasSuffix(got[0], "pin") {
		t.Errorf("got %d parts of a line of 3 MiB, want the last one", len(got))
	}
}

func TestForwardWaitsForRestOfLongLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := openStore(t)
		w := openWriter(t, store, "task", nil)
		go func() {
			for _, pause := range []time.Duration{restTime / 2, 2 * restTime} {
				w.put(func(put func(entry)) { put(entry{time: at(0), stream: stdout, text: []byte("a"), partial: true}) })
				time.Sleep(pause)
				say(w, 0, "b")
				synctest.Wait()
			}
			store.End("task")
		}()
		var batches []string
		err := store.Forward(t.Context(), "task", Position{}, func(lines []*warrenv1.LogLine, _ Position, _ int) error {
			batches = append(batches, strconv.Itoa(len(lines)))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		expect(t, batches, "2", "1", "1")
	})
}
