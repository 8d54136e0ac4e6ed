package logdriver

import (
	"errors"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/rpc/outbound"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// placeholder stands for the value of a secret or a config that the service uses. Templates of configs
// contain the same placeholders.
var placeholder = regexp.MustCompile(`\{\{\s*(secret|config)\s+"([^"]+)"\s*\}\}`)

// Placeholder names a secret or a config in the value of an option.
type Placeholder struct {
	Kind string // secret or config
	Name string // the name, or the target
}

// Placeholders returns the secrets and configs whose values the options contain.
func (o Options) Placeholders() []Placeholder {
	var found []Placeholder
	for _, value := range o {
		for _, parts := range placeholder.FindAllStringSubmatch(value, -1) {
			if p := (Placeholder{parts[1], parts[2]}); !slices.Contains(found, p) {
				found = append(found, p)
			}
		}
	}
	return found
}

// login matches the start of a URL up to the end of its user name and password.
var login = regexp.MustCompile(`^[A-Za-z]+://[^/?#]*@`)

// inLogin escapes the characters that would end the host of a URL.
var inLogin = strings.NewReplacer("/", "%2F", "?", "%3F", "#", "%23")

// inHeaders escapes the characters that Options.Headers would interpret.
var inHeaders = strings.NewReplacer("%", "%25", ",", "%2C")

// encodePlainHeaders encodes the percent signs in those values of a list of headers that are not encoded.
// Options.Headers then decodes these values, including the secrets that Fill has escaped in them.
func encodePlainHeaders(text string) string {
	pairs := strings.Split(text, ",")
	for i, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		if _, encoded := decodeHeader(placeholder.ReplaceAllString(value, "x")); !encoded {
			pairs[i] = key + "=" + strings.ReplaceAll(value, "%", "%25")
		}
	}
	return strings.Join(pairs, ",")
}

// Fill returns the options with the values of secrets and configs. A byte order mark and the line break
// at the end of a value are left out, because they do not belong to a token. A value in the user name or
// password of a URL cannot change the URL's host or path, and a value in a header arrives unchanged.
func (o Options) Fill(value func(Placeholder) string) Options {
	fill := func(text string, escape func(string) string) string {
		return placeholder.ReplaceAllStringFunc(text, func(found string) string {
			parts := placeholder.FindStringSubmatch(found)
			content := strings.TrimPrefix(value(Placeholder{parts[1], parts[2]}), "\ufeff")
			return escape(strings.TrimRight(content, "\r\n"))
		})
	}
	filled := Options{}
	for name, text := range o {
		if name == "otlp-headers" {
			filled[name] = fill(encodePlainHeaders(text), inHeaders.Replace)
			continue
		}
		// The name in a placeholder can contain the characters that separate the parts of a URL.
		masked := placeholder.ReplaceAllStringFunc(text, func(found string) string { return strings.Repeat("0", len(found)) })
		end := len(login.FindString(masked))
		filled[name] = fill(text[:end], inLogin.Replace) + fill(text[end:], func(value string) string { return value })
	}
	return filled
}

// Secrets returns the passwords and tokens that filled options may contain, for outbound.Mask.
func Secrets(value warrenv1.LogDriver, filled Options) (secrets []string) {
	for name, o := range find(value).options {
		switch {
		case !o.secret:
		case name == "otlp-headers":
			headers, _ := filled.Headers(name) // invalid headers are never sent
			for key := range headers {
				_, token, _ := strings.Cut(headers.Get(key), " ") // after a scheme such as Bearer
				secrets = append(secrets, headers.Get(key), token)
			}
		default:
			secrets = append(secrets, outbound.SecretsIn(filled[name])...)
		}
	}
	return secrets
}

// exposed reports whether the value of an option contains a password or a token that is not in a secret.
func (o option) exposed(value string) bool {
	if !o.secret || placeholder.MatchString(value) {
		return false
	}
	if u, err := url.Parse(value); err == nil && u.Host != "" {
		_, has := u.User.Password()
		return has
	}
	return true
}

// problem returns what is wrong with the value of an option, as a text that continues "VALUE …".
func (o option) problem(value string) error {
	found := placeholder.FindString(value)
	switch {
	case value == "": // the same as a missing option, which files with empty variables rely on
		return nil
	case found != "" && o.path && found == value: // the content of the file
		return nil
	case found != "" && !o.secret:
		return errors.New("contains a secret or config, which is not possible in this option")
	case o.check == nil:
		return nil
	}
	return o.check(placeholder.ReplaceAllString(value, "x"))
}
