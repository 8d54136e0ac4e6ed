package logfilter

import (
	"bytes"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	none    = warrenv1.LogLevel_LOG_LEVEL_UNSPECIFIED
	debug   = warrenv1.LogLevel_LOG_LEVEL_DEBUG
	info    = warrenv1.LogLevel_LOG_LEVEL_INFO
	warning = warrenv1.LogLevel_LOG_LEVEL_WARNING
	failure = warrenv1.LogLevel_LOG_LEVEL_ERROR
)

// head is the part of a line in which a level word counts, in bytes.
const head = 300

// levelOf returns the level of a line without escape sequences. A field such as "level":"info" or
// level=info decides. Without such a field, the first level word decides, and the default is info.
//
// This file uses no regular expressions, because they need many times as long.
func levelOf(line []byte) warrenv1.LogLevel {
	if level := klogLevel(line); level != none {
		return level
	}
	if level := prefixLevel(line); level != none {
		return level
	}
	first, prefix := firstWord(line[:min(len(line), head)])
	if !prefix {
		if level := declared(line); level != none {
			return level
		}
	}
	if first == none {
		return info
	}
	return first
}

// klogLevel returns the level of lines that klog and glog write. They begin with the level, the month
// and the day, such as "E1222 ".
func klogLevel(line []byte) warrenv1.LogLevel {
	if len(line) < 6 || line[5] != ' ' || line[1] > '1' || len(bytes.Trim(line[1:5], "0123456789")) > 0 {
		return none
	}
	if line[0] == 'N' || line[0] == 'C' { // klog has no such levels
		return none
	}
	return letterLevel(line[0])
}

// prefixLevel returns the level of lines that begin with systemd's "<3>" (sd-daemon(3)), with the header
// of a Python traceback, or with the time and a letter, as in etcd's "2026-12-22 14:00:00.000000 E | ".
func prefixLevel(line []byte) warrenv1.LogLevel {
	const letter = len("2026-12-22 14:00:00.000000 ")
	switch {
	case len(line) >= 3 && line[0] == '<' && line[2] == '>' && line[1] >= '0' && line[1] <= '7':
		return [...]warrenv1.LogLevel{failure, failure, failure, failure, warning, info, info, debug}[line[1]-'0']
	case bytes.HasPrefix(line, []byte("Traceback (most recent call last):")):
		return failure
	case len(line) > letter && line[4] == '-' && line[letter-1] == ' ' && bytes.HasPrefix(line[letter+1:], []byte(" | ")):
		return letterLevel(line[letter])
	}
	return none
}

func letterLevel(letter byte) warrenv1.LogLevel {
	switch letter {
	case 'D':
		return debug
	case 'I', 'N':
		return info
	case 'W':
		return warning
	case 'E', 'F', 'C':
		return failure
	}
	return none
}

// firstWord returns the level of the first level word in a text. `prefix` reports whether the word is
// in upper case and precedes all fields, as in "ERROR cannot set level=debug".
func firstWord(text []byte) (level warrenv1.LogLevel, prefix bool) {
	var buffer [longestName]byte
	for end := 0; end < len(text); end++ {
		start := end
		for end < len(text) && inWord(text[end]) {
			end++
		}
		if end-start < len("err") || text[start] <= '9' {
			continue
		}
		before, word, after := text[:start], text[start:end], text[end:]
		level, common := named(lower(&buffer, word))
		if level == none || inURL(before) || emptyField(after) {
			continue
		}
		upper := !bytes.ContainsFunc(word, isLower)
		// .NET writes "fail: Category[0]", possibly after the time.
		dotnet := bytes.HasPrefix(after, []byte(": ")) && !bytes.ContainsFunc(before, isLower)
		if common || dotnet || upper && !bytes.HasPrefix(after, []byte("=")) {
			return level, upper && !bytes.ContainsAny(before, `"={`) && !bytes.HasPrefix(after, []byte("="))
		}
	}
	return none, false
}

// inURL reports whether the text before a word shows that the word is a part of a path or of its query.
func inURL(before []byte) bool {
	start := before[bytes.LastIndexAny(before, " \t\"")+1:]
	return bytes.HasSuffix(start, []byte("/")) || bytes.Contains(start, []byte("/")) && bytes.Contains(start, []byte("?"))
}

// emptyField reports whether the text after a word shows that the word names a field without a value,
// as in "error":null.
func emptyField(after []byte) bool {
	value, found := bytes.CutPrefix(after, []byte(`":`))
	if !found {
		if value, found = bytes.CutPrefix(after, []byte("=")); !found {
			return false
		}
	}
	value = bytes.TrimLeft(value, " ")
	for _, empty := range []string{"null", "nil", "<nil>", "false", `""`} {
		if bytes.HasPrefix(value, []byte(empty)) {
			return true
		}
	}
	return false
}

// declared returns the level in a field of JSON or logfmt. It ignores nested objects, and text in quotes.
func declared(line []byte) warrenv1.LogLevel {
	depth := 0
	for i := 0; i < len(line); i++ {
		level := none
		switch line[i] {
		case '{':
			depth++
		case '}':
			depth--
		case '"':
			start := i + 1
			if i = closingQuote(line, start); depth == 1 && i < len(line) {
				if value, isKey := bytes.CutPrefix(bytes.TrimLeft(line[i+1:], " "), []byte(":")); isKey {
					level = fieldLevel(line[start:i], bytes.TrimLeft(value, " "))
				}
			}
		case '=':
			if key := line[max(0, i-longestName-1):i]; depth == 0 {
				level = fieldLevel(key[bytes.LastIndexAny(key, " \t")+1:], line[i+1:])
			}
		}
		if level != none {
			return level
		}
	}
	return none
}

// closingQuote returns the index of the quote that ends the string at `start`, or the length of the line.
func closingQuote(line []byte, start int) int {
	for i := start; i < len(line); i++ {
		switch line[i] {
		case '\\':
			i++
		case '"':
			return i
		}
	}
	return len(line)
}

// fieldLevel returns the level that a field declares. `rest` is the line from the field's value on.
func fieldLevel(key, rest []byte) warrenv1.LogLevel {
	value := bytes.TrimPrefix(rest, []byte(`"`))
	var buffer [longestName]byte
	switch string(lower(&buffer, key)) {
	case "level", "lvl", "severity", "loglevel", "log.level", "log_level", "levelname", "level_name", "severity_text", "severitytext", "@level", "@l":
	case "s": // MongoDB writes F, E, W, I, or D1 to D5
		if end := bytes.IndexByte(value[:min(len(value), 3)], '"'); end == 1 || end == 2 && value[1] <= '9' {
			return letterLevel(value[0])
		}
		return none
	default:
		return none
	}
	end := 0
	for end < len(value) && inWord(value[end]) {
		end++
	}
	// pino and bunyan write numbers (https://github.com/pinojs/pino/blob/main/docs/api.md#loggerlevels-object).
	switch string(value[:end]) {
	case "10", "20":
		return debug
	case "30":
		return info
	case "40":
		return warning
	case "50", "60":
		return failure
	}
	level, _ := named(lower(&buffer, value[:end]))
	return level
}

// named returns the level with a name in lower case. `common` is false for abbreviations and for
// everyday words, which stand for a level only in upper case or in a field.
func named(name []byte) (level warrenv1.LogLevel, common bool) {
	switch string(name) {
	case "error", "err", "fatal", "panic", "crit", "critical", "emerg", "emergency", "alert":
		return failure, true
	case "erro", "eror", "fata", "ftl", "pani", "pnc", "dpanic", "severe", "fail":
		return failure, false
	case "warn", "warning":
		return warning, true
	case "wrn":
		return warning, false
	case "info", "notice":
		return info, true
	case "inf", "information", "log":
		return info, false
	case "debug", "trace":
		return debug, true
	case "dbg", "dbug", "debu", "trc", "trce", "trac", "vrb", "verbose", "silly", "fine", "finer", "finest":
		return debug, false
	}
	return none, false
}

// longestName is at least the length of the longest name of a level or of its field.
const longestName = 16

// lower returns a name in lower case, or nil if it is too long for the buffer.
func lower(buffer *[longestName]byte, name []byte) []byte {
	if len(name) > len(buffer) {
		return nil
	}
	for i, c := range name {
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		buffer[i] = c
	}
	return buffer[:len(name)]
}

func isLower(r rune) bool { return r >= 'a' && r <= 'z' }

func inWord(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '_'
}
