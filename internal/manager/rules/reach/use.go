// Package reach lists everything that a spec reaches when it runs: secrets, configs, files of stacks,
// volumes, networks, other services, and its nodes. All checks of rights read this list, so that they
// treat services, jobs and schedules alike. The package does not decide who may reach what.
//
// Start with Of in reach.go.
package reach

import "strings"

// Kind is the kind of thing that a spec reaches. It decides what Use.Name contains.
type Kind int

const (
	Network    Kind = iota // the name of the network
	Alias                  // the network on which the service has an alias with a dot
	Address                // the network on which the service has a fixed address
	Secret                 // the id of a secret, of a config, or of files that travel with a stack
	Volume                 // the name of the volume, which may not exist yet
	Storage                // the device of a volume with options: a folder of a file server or of the nodes
	Provider               // the service whose namespaces or mounts the tasks share
	Dependency             // the service for which the tasks wait
	Backend                // the service that warren-ingress calls for a route; empty for a URL
	Route                  // the host name
	Image                  // the image, as the spec names it
	Stack                  // the stack to which the tasks belong; empty for none
	Backup                 // the destination of backups
	Node                   // a setting that gives access to the node, such as "bind mount /srv"
)

// Mode says what a program can do with a secret, a volume or a storage. Each mode includes those
// before it.
type Mode int

const (
	// Indirect means that the program does not get the content. Warren uses it for a route or a backup.
	Indirect Mode = iota
	Read
	Write
)

// Use is one thing that a spec reaches.
type Use struct {
	Kind Kind
	Name string
	// Text describes the thing for users, such as "volume data". Uses with the same text reach the same
	// thing.
	Text string
	Mode Mode
	// Subpath is the mounted part of a volume or a storage. It is empty for all of it.
	Subpath string
	// Stack is the stack of a backend's service.
	Stack string
}

// Set contains uses by their texts.
type Set map[string][]Use

// Add adds uses to the set, and returns the set.
func (s Set) Add(uses []Use) Set {
	for _, u := range uses {
		s[u.Text] = append(s[u.Text], u)
	}
	return s
}

// Covers reports whether a use reaches nothing beyond one of the uses in the set.
//
// A subpath covers the paths below it only if the set cannot write to the volume. Nodes follow the
// symbolic links in a subpath, so a program could create the link a/up to "..", and then mount a/up.
func (s Set) Covers(u Use) bool {
	below, writes := false, false
	for _, had := range s[u.Text] {
		if had.Mode >= u.Mode && (had.Subpath == "" || had.Subpath == u.Subpath) {
			return true
		}
		below = below || had.Mode >= u.Mode && strings.HasPrefix(u.Subpath, had.Subpath+"/")
		writes = writes || had.Mode == Write
	}
	return below && !writes
}

// Limits describes how the set uses the same thing as u, such as "read-only in the subpath a". It
// returns "" if the set does not use it.
func (s Set) Limits(u Use) string {
	var all []string
	seen := map[string]bool{}
	for _, had := range s[u.Text] {
		text := [...]string{Indirect: "for routes or backups", Read: "read-only", Write: "writable"}[had.Mode]
		if had.Subpath != "" {
			text += " in the subpath " + had.Subpath
		}
		if !seen[text] {
			seen[text], all = true, append(all, text)
		}
	}
	return strings.Join(all, ", and ")
}
