package gitsource

import (
	"fmt"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]Address{
		"git@example.com:acme/shop.git":     {"ssh", "git", "example.com:22", "acme/shop.git"},
		"git@[2001:db8::1]:/srv/shop":       {"ssh", "git", "[2001:db8::1]:22", "/srv/shop"},
		"ssh://ops@example.com:2222/~/shop": {"ssh", "ops", "example.com:2222", "~/shop"},
		"https://example.com/shop.git":      {Scheme: "https"},
	} {
		if got, err := Parse(text); got != want || err != nil {
			t.Errorf("%s: got %v, %v", text, got, err)
		}
	}
	for _, text := range []string{
		"", "/srv/shop", "file:///srv/shop", "git://example.com/shop", "ext::true", "-oProxyCommand=true@a:b", "git@example.com:-x",
		"https://sesame@example.com/a", "ssh://git:sesame@example.com/a", "https://example.com/a?token=sesame", "https://example.com/a\n[core]",
	} {
		if _, err := Parse(text); err == nil || strings.Contains(err.Error(), "sesame") {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("git@example.com:acme/shop.git")
	f.Add("ssh://example.com/%2d")
	f.Fuzz(func(t *testing.T, text string) {
		address, err := Parse(text)
		if err == nil && (text[0] == '-' || strings.HasPrefix(address.Path, "-") || strings.ContainsAny(text, "\n\x00")) {
			t.Errorf("%q is accepted", text)
		}
	})
}

func packet(line string) string { return fmt.Sprintf("%04x%s", len(line)+4, line) }

var (
	idA, idB = strings.Repeat("a", 40), strings.Repeat("b", 64)
	someRefs = packet(idA+" HEAD\x00shallow symref=HEAD:refs/heads/main\n") + packet(idB+" refs/heads/main-2\n") +
		packet(idA+" refs/heads/main\n") + packet(idB+" refs/tags/v1\n") + "0000"
)

func TestFindHead(t *testing.T) {
	for _, c := range []struct{ refs, branch, want string }{
		{someRefs, "", "{main " + idA},
		{someRefs, "main-2", idB},
		{someRefs, "v1", "v1 is a tag"},
		{someRefs, "v2", "has no branch v2"},
		{someRefs[:20], "main", "unexpected EOF"},
		{"0000", "", "no default branch"},
		{"<html>", "main", "not answer like a Git server"},
		{packet("ERR no\n access"), "main", "(no access)"},
	} {
		if got := fmt.Sprint(findHead(strings.NewReader(c.refs), c.branch)); !strings.Contains(got, c.want) {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}

func FuzzFindHead(f *testing.F) {
	f.Add(someRefs)
	f.Fuzz(func(t *testing.T, refs string) {
		head, err := findHead(strings.NewReader(refs), "")
		if err == nil && (CheckBranch(head.Branch) != nil || !strings.Contains(refs, head.Commit+" refs/heads/"+head.Branch)) {
			t.Errorf("got %q", head)
		}
	})
}
