package session

import (
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"testing"
)

func TestStreamMessagesAreNotSplit(t *testing.T) {
	out, in := io.Pipe()
	go func() {
		for _, size := range []int{9, headBytes, 0, 50, 1} {
			_, _ = in.Write(binary.BigEndian.AppendUint32([]byte{0}, uint32(size)))
			_, _ = in.Write(make([]byte, size))
		}
		_ = in.Close()
	}()
	var got []int
	for from, b := (&messageReader{ReadCloser: out}), make([]byte, 32); ; {
		n, err := from.Read(b)
		if n > 0 {
			got = append(got, n)
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	// The message of 50 bytes does not fit into the buffer.
	if want := []int{headBytes + 9, 2 * headBytes, headBytes, 32, headBytes + 50 - 32, headBytes + 1}; !slices.Equal(got, want) {
		t.Errorf("the parts have the sizes %v, want %v", got, want)
	}
}
