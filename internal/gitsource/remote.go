package gitsource

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strings"
	"unicode"
)

// Remote is a repository, with the credentials for it.
type Remote struct {
	URL string
	// Seed is the private Ed25519 key for SSH, and HostKey the fingerprint of the server's key.
	Seed    []byte
	HostKey string
	// Token is TOKEN or USER:TOKEN, for HTTPS. CAs are trusted in addition to those of the system.
	Token string
	CAs   []string
}

// Address is a parsed URL.
type Address struct {
	// Scheme is ssh, https or http. The other fields are only set for ssh.
	Scheme, User, HostPort, Path string
}

var (
	// shortURL matches Git's short form for SSH, such as git@github.com:acme/shop.git.
	shortURL = regexp.MustCompile(`^(\w[\w.-]*)@(\w[\w.-]*|\[[0-9a-fA-F:]+\]):([^:].*)$`)
	// wrongBranch matches what git-check-ref-format(1) forbids.
	wrongBranch = regexp.MustCompile(`[\x00-\x20\x7f~^:?*\[\\]|\.\.|@\{|//|^[-/]|(^|/)\.|\.lock(/|$)|[/.]$`)

	errURL = errors.New("write the URL as git@HOST:PATH, ssh://USER@HOST:PORT/PATH or https://HOST/PATH")
)

// Parse checks the URL of a repository. Its errors never repeat the URL, which may contain a password.
func Parse(text string) (Address, error) {
	if strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) || r == ' ' }) {
		return Address{}, errURL
	}
	if m := shortURL.FindStringSubmatch(text); m != nil && m[3][0] != '-' {
		return Address{"ssh", m[1], m[2] + ":22", m[3]}, nil
	}
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || strings.ContainsAny(text, "?#") || !strings.HasPrefix(text, u.Scheme+"://") {
		return Address{}, errURL
	}
	_, hasPassword := u.User.Password()
	switch web := u.Scheme == "https" || u.Scheme == "http"; {
	case hasPassword, web && u.User != nil:
		return Address{}, errors.New("all users can read the URL: remove the login from it, and use --token-file")
	case web:
		return Address{Scheme: u.Scheme}, nil
	case u.Scheme != "ssh" || len(u.Path) < 2:
		return Address{}, errURL
	}
	if strings.HasPrefix(u.Path, "/~") { // a path in a home folder
		u.Path = u.Path[1:]
	}
	return Address{"ssh", cmp.Or(u.User.Username(), "git"), net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "22")), u.Path}, nil
}

// IsSSH reports whether a repository is reached over SSH.
func IsSSH(text string) bool {
	address, err := Parse(text)
	return err == nil && address.Scheme == "ssh"
}

// CheckBranch returns an error unless the text is empty, or a possible name of a branch.
func CheckBranch(name string) error {
	if wrongBranch.MatchString(name) {
		return fmt.Errorf("%q cannot be the name of a branch", name)
	}
	return nil
}

// DeniedError means that the server refuses the credentials, or has no such repository. Servers
// do not distinguish these cases.
type DeniedError struct{ Answer string }

func (e *DeniedError) Error() string { return "the server refuses the access (" + e.Answer + ")" }

// HostKeyError means that an SSH server has another key than Remote.HostKey.
type HostKeyError struct{ Type, Fingerprint string }

func (e *HostKeyError) Error() string {
	return "the server's host key has changed to " + e.Fingerprint + " (" + e.Type + ")"
}
