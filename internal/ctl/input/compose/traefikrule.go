package compose

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// requests describes the requests that a rule of Traefik selects. All conditions must be met.
type requests struct {
	host string // empty: any host
	path string // the start of the path
	// exact is set if the whole path must be equal, and not only its start.
	exact   bool
	clients []string // the addresses of the clients; empty: all clients
	// other is a condition that routes do not have.
	other string
}

// address returns the host and the path, such as shop.example.com/admin.
func (r requests) address() string {
	if r.host == "" {
		return "all hosts" + r.path
	}
	return r.host + r.path
}

const (
	mostAlternatives = 256 // in one rule: as many as a service can have routes
	deepestRule      = 50  // nested parentheses
)

// parseRule parses a rule of Traefik, such as Host(`a.example`) && PathPrefix(`/v1`). The result
// contains the alternatives, of which a request must meet one. The grammar is described in
// https://doc.traefik.io/traefik/reference/routing-configuration/http/routing/rules-and-priority/.
func parseRule(text string) ([]requests, error) {
	p := &ruleParser{rest: text}
	all, err := p.either()
	if err == nil && p.next() != "" {
		err = fmt.Errorf("%q is not expected", p.next())
	}
	return all, err
}

type ruleParser struct {
	rest  string
	depth int
}

var ruleToken = regexp.MustCompile("^(?:\\|\\||&&|[!(),]|[A-Za-z]+|`[^`]*`|\"[^\"]*\"|'[^']*')")

// next returns the next token without reading it. It returns "" at the end, and a single character
// if there is no valid token.
func (p *ruleParser) next() string {
	p.rest = strings.TrimSpace(p.rest)
	if token := ruleToken.FindString(p.rest); token != "" || p.rest == "" {
		return token
	}
	return string([]rune(p.rest)[:1])
}

// take reads the next token if it is the given one.
func (p *ruleParser) take(token string) bool {
	if p.next() != token {
		return false
	}
	p.rest = p.rest[len(token):]
	return true
}

func (p *ruleParser) either() ([]requests, error) {
	all, err := p.both()
	for err == nil && p.take("||") {
		var more []requests
		more, err = p.both()
		all = append(all, more...)
	}
	if len(all) > mostAlternatives {
		return nil, errTooComplex
	}
	return all, err
}

var errTooComplex = fmt.Errorf("it has more than %d alternatives", mostAlternatives)

func (p *ruleParser) both() ([]requests, error) {
	all, err := p.one()
	for err == nil && p.take("&&") {
		var more []requests
		if more, err = p.one(); err != nil {
			break
		}
		all, err = combined(all, more)
	}
	return all, err
}

// combined returns the requests that meet one alternative of each list.
func combined(all, more []requests) (both []requests, err error) {
	if len(all)*len(more) > mostAlternatives {
		return nil, errTooComplex
	}
	for _, a := range all {
		for _, b := range more {
			if c, possible := a.and(b); possible {
				both = append(both, c)
			}
		}
	}
	return both, nil
}

func (p *ruleParser) one() ([]requests, error) {
	if p.depth++; p.depth > deepestRule {
		return nil, errors.New("it has too many nested parentheses")
	}
	defer func() { p.depth-- }()
	if p.take("!") {
		start := p.rest
		_, err := p.one()
		return []requests{{other: "!" + strings.TrimSpace(start[:len(start)-len(p.rest)])}}, err
	}
	if p.take("(") {
		all, err := p.either()
		if err == nil && !p.take(")") {
			err = errors.New("a parenthesis is not closed")
		}
		return all, err
	}
	start, name := p.rest, p.next()
	if name == "" || !p.take(name) || !p.take("(") {
		return nil, errors.New("it must consist of conditions such as Host(`shop.example.com`)")
	}
	var values []string
	for !p.take(")") {
		value := p.next()
		if len(value) < 2 || !strings.ContainsAny(value[:1], "`\"'") {
			return nil, fmt.Errorf("a value of %s is not in backticks", name)
		}
		p.take(value)
		values = append(values, value[1:len(value)-1])
		if !p.take(",") && p.next() != ")" {
			return nil, errors.New("a parenthesis is not closed")
		}
	}
	return conditions(name, values, strings.TrimSpace(start[:len(start)-len(p.rest)])), nil
}

// conditions returns the requests that one matcher of a rule selects. The parameter `text` is the
// matcher as the rule contains it.
func conditions(name string, values []string, text string) (all []requests) {
	if strings.EqualFold(name, "ClientIP") {
		return []requests{{clients: values}}
	}
	for _, value := range values {
		r := requests{other: text}
		switch strings.ToLower(name) {
		case "host", "hostheader":
			r = requests{host: strings.ToLower(strings.TrimSpace(value))}
		case "hostregexp":
			if host := wildcard(value); host != "" {
				r = requests{host: host}
			}
		case "pathprefix":
			if !strings.ContainsAny(value, "{}") { // a regular expression
				r = requests{path: value}
			}
		case "path":
			if !strings.ContainsAny(value, "{}") {
				r = requests{path: value, exact: true}
			}
		}
		all = append(all, r)
	}
	if all == nil {
		all = []requests{{other: text}}
	}
	return all
}

// and returns the requests that meet the conditions of both. It reports whether there can be any.
func (r requests) and(b requests) (requests, bool) {
	if r.host != "" && b.host != "" && r.host != b.host {
		return r, false
	}
	if r.host == "" {
		r.host = b.host
	}
	if len(r.path) < len(b.path) || len(r.path) == len(b.path) && b.exact {
		r.path, r.exact, b.path, b.exact = b.path, b.exact, r.path, r.exact
	}
	if !strings.HasPrefix(r.path, b.path) || b.exact && r.path != b.path {
		return r, false
	}
	switch {
	case r.clients == nil:
		r.clients = b.clients
	case b.clients != nil && r.other == "":
		r.other = "ClientIP && ClientIP"
	}
	if r.other == "" {
		r.other = b.other
	}
	return r, true
}

var (
	// plainHost matches an expression that is a host name.
	plainHost = regexp.MustCompile(`^[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)+$`)
	// Version 2 of Traefik writes {name:[a-z]+}.example.com, and version 3 ^[a-z]+\.example\.com$.
	firstLabelV2 = regexp.MustCompile(`^\{[A-Za-z0-9_-]*(?::(?:\.|\[[^\]]*\])[+*])?\}\.([A-Za-z0-9.-]+)$`)
	firstLabelV3 = regexp.MustCompile(`^\^?(?:\.|\[[^\]]*\])[+*]\\\.((?:[A-Za-z0-9-]|\\\.)+)\$?$`)
)

// wildcard converts a regular expression for all names below a domain to *.DOMAIN. It returns a host
// name as it is, and "" for other regular expressions.
func wildcard(expression string) string {
	if plainHost.MatchString(expression) {
		return strings.ToLower(expression)
	}
	if m := firstLabelV2.FindStringSubmatch(expression); m != nil {
		return "*." + strings.ToLower(m[1])
	}
	if m := firstLabelV3.FindStringSubmatch(expression); m != nil {
		return "*." + strings.ToLower(strings.ReplaceAll(m[1], `\.`, "."))
	}
	return ""
}
