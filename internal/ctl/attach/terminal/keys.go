package terminal

import (
	"bytes"
	"strings"

	"github.com/cuemby/warren/internal/ctl/client/failure"
)

// DefaultKeys are the detach keys of Docker.
const DefaultKeys = "ctrl-p,ctrl-q"

// ParseKeys parses detach keys in Docker's format: keys separated by commas, each of them a
// character or ctrl- with one of a-z @ [ \ ] ^ _. An empty text means that there are none.
func ParseKeys(text string) ([]byte, error) {
	if text == "" {
		return nil, nil
	}
	var keys []byte
	for key := range strings.SplitSeq(text, ",") {
		name, control := strings.CutPrefix(strings.ToLower(key), "ctrl-")
		switch {
		case !control && len(key) == 1:
			keys = append(keys, key[0])
		case control && len(name) == 1 && name[0] >= 'a' && name[0] <= 'z':
			keys = append(keys, name[0]-'a'+1)
		case control && len(name) == 1 && (name[0] == '@' || name[0] >= '[' && name[0] <= '_'):
			keys = append(keys, name[0]-'@')
		default:
			return nil, failure.Usagef("--detach-keys %q: %q is not a key: use a character or ctrl-CHARACTER, such as %s", text, key, DefaultKeys)
		}
	}
	return keys, nil
}

// detacher finds the detach keys in what the user types.
type detacher struct {
	keys []byte
	// typed contains the last typed bytes, as long as they can be the start of the detach keys.
	// They are held back, because the program must not receive them if the user detaches.
	typed []byte
}

// filter returns the bytes that the program receives, and whether the user has typed all detach
// keys.
func (d *detacher) filter(data []byte) (pass []byte, detached bool) {
	if len(d.keys) == 0 {
		return data, false
	}
	for _, b := range data {
		d.typed = append(d.typed, b)
		for !bytes.HasPrefix(d.keys, d.typed) {
			pass, d.typed = append(pass, d.typed[0]), d.typed[1:]
		}
		if len(d.typed) == len(d.keys) {
			return pass, true
		}
	}
	return pass, false
}
