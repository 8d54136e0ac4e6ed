package logs

import (
	"bytes"
	"io"
)

// eachLineBackward calls `visit` for each complete line in the first `size` bytes of the file, from
// the last line to the first, until visit returns false. visit receives the line's offset, the
// offset of the next line, and the line's text without the newline. visit may keep the text.
// Text after the last newline is ignored.
func eachLineBackward(file io.ReaderAt, size int64, visit func(start, next int64, line []byte) bool) error {
	const block = 64 << 10
	var (
		held []byte // bytes from offset `from` on that were not visited yet
		from = size
		// next is the offset of the line after the current one, or -1 until the last newline is found.
		next  = int64(-1)
		chunk = make([]byte, block)
	)
	for from > 0 {
		n := min(from, block)
		from -= n
		if read, err := file.ReadAt(chunk[:n], from); int64(read) < n {
			return err
		}
		if next >= 0 && bytes.IndexByte(chunk[:n], '\n') < 0 && len(held) > longestEntry {
			held = held[:0] // no entry is this long, so the text is not needed, only its end offset
		}
		held = append(append(make([]byte, 0, int(n)+len(held)), chunk[:n]...), held...)
		for {
			end := len(held)
			if next < 0 {
				// Find the last newline of the file. The text after it is an incomplete line.
				at := bytes.LastIndexByte(held, '\n')
				if at < 0 {
					held = held[:0]
					break
				}
				next = from + int64(at) + 1
				held = held[:at]
				continue
			}
			at := bytes.LastIndexByte(held[:end], '\n')
			if at < 0 {
				break
			}
			start := from + int64(at) + 1
			if !visit(start, next, held[at+1:]) {
				return nil
			}
			next = start
			held = held[:at]
		}
	}
	if next > 0 {
		visit(0, next, held)
	}
	return nil
}
