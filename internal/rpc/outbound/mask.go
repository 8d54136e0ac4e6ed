package outbound

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"html"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

const (
	// minURLSecret is the length from which a part of a URL's path or query counts as secret, in bytes.
	minURLSecret = 4
	// A secret shorter than minInnerSecret is removed only where it is a whole word. Otherwise, the gaps
	// in ordinary words would reveal it.
	minInnerSecret = 6
)

var base64Word = regexp.MustCompile(`[A-Za-z0-9+/]{2,}={0,2}`)

// SecretsIn returns a secret value and, if it is a URL, those of its parts that may be passwords or tokens.
func SecretsIn(value string) []string {
	secrets := []string{value}
	u, err := url.Parse(value)
	if err != nil || u.Host == "" {
		return secrets
	}
	password, _ := u.User.Password()
	secrets = append(secrets, cmp.Or(password, u.User.Username())) // a name without a password is a token
	query, _ := url.QueryUnescape(u.RawQuery)
	isSeparator := func(r rune) bool { return strings.ContainsRune("/?&=", r) }
	for part := range strings.FieldsFuncSeq(u.Path+"/"+u.RequestURI()+"/"+query, isSeparator) {
		if len(part) >= minURLSecret {
			secrets = append(secrets, part)
		}
	}
	return secrets
}

// Mask removes secrets from the answer of a server. Error pages often repeat the path and the headers of
// the request, so Mask also finds secrets that are escaped or in base64.
func Mask(answer string, secrets []string) string {
	var forms []string
	for _, secret := range secrets {
		if secret == "" {
			continue
		}
		answer = base64Word.ReplaceAllStringFunc(answer, func(word string) string {
			// After an error, the result is the part that could be decoded.
			decoded, _ := base64.RawStdEncoding.DecodeString(strings.TrimRight(word, "="))
			if bytes.Contains(decoded, []byte(secret)) {
				return "…"
			}
			return word
		})
		quoted, _ := json.Marshal(secret) // never fails for a string
		forms = append(forms, secret, url.QueryEscape(secret), url.PathEscape(secret), html.EscapeString(secret),
			string(quoted[1:len(quoted)-1]), strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(secret))
	}
	slices.SortFunc(forms, func(a, b string) int { return len(b) - len(a) }) // one secret can contain another
	for _, form := range forms {
		answer = maskForm(answer, form)
	}
	return answer
}

func maskForm(text, form string) string {
	inWord := func(at int) bool {
		if at < 0 || at >= len(text) {
			return false
		}
		c := text[at]
		return c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
	}
	var masked strings.Builder
	for at := 0; at < len(text); {
		if strings.HasPrefix(text[at:], form) && (len(form) >= minInnerSecret || !inWord(at-1) && !inWord(at+len(form))) {
			masked.WriteString("…")
			at += len(form)
		} else {
			masked.WriteByte(text[at])
			at++
		}
	}
	return masked.String()
}
