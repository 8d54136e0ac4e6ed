// Package htpasswd reads the names of users and the hashes of their passwords, in the format of the
// program htpasswd.
package htpasswd

import (
	"bufio"
	"fmt"
	"regexp"
	"strings"

	"github.com/tg123/go-htpasswd"

	"github.com/cuemby/warren/internal/texts"
)

// Hash is the hash of a password.
type Hash = htpasswd.EncodedPasswd

// formats are the formats that htpasswd writes, except plain text and the old crypt(3).
var formats = []htpasswd.PasswdParser{
	htpasswd.AcceptBcrypt, htpasswd.AcceptMd5, htpasswd.AcceptSha, htpasswd.AcceptSsha, htpasswd.AcceptCryptSha,
}

// complete contains expressions that match complete hashes with the same beginning. go-htpasswd
// accepts each text that begins like a hash of bcrypt. For SHA-256 and SHA-512, it panics if the
// number of rounds is not a number.
var complete = map[string]*regexp.Regexp{
	"$2": regexp.MustCompile(`^\$2[abxy]\$[0-9]{2}\$[./0-9A-Za-z]{53}$`),
	"$5": regexp.MustCompile(`^\$5\$(rounds=[0-9]{1,9}\$)?[^$]+\$[./0-9A-Za-z]+$`),
	"$6": regexp.MustCompile(`^\$6\$(rounds=[0-9]{1,9}\$)?[^$]+\$[./0-9A-Za-z]+$`),
}

// Parse returns the hashes of all valid lines by the names of their users, and an error for the first
// invalid line. The error does not contain the line.
func Parse(content []byte) (map[string]Hash, error) {
	all := map[string]Hash{}
	var problem error
	lines := bufio.NewScanner(strings.NewReader(texts.Decode(content)))
	for number := 1; lines.Scan(); number++ {
		line := strings.TrimSpace(lines.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		name, text, _ := strings.Cut(line, ":")
		hash := parseHash(text)
		if (name == "" || hash == nil) && problem == nil {
			problem = fmt.Errorf("line %d is not USER:HASH with a hash of bcrypt, MD5 or SHA: create it with `htpasswd -nB USER`", number)
		}
		if name != "" && hash != nil && all[name] == nil {
			all[name] = hash
		}
	}
	if err := lines.Err(); err != nil && problem == nil {
		problem = err
	}
	return all, problem
}

// parseHash returns nil if the format is not known.
func parseHash(text string) Hash {
	if whole := complete[text[:min(2, len(text))]]; whole != nil && !whole.MatchString(text) {
		return nil
	}
	for _, parse := range formats {
		if hash, err := parse(text); err != nil || hash != nil {
			return hash
		}
	}
	return nil
}
