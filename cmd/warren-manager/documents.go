//go:build documents

package main

import (
	"fmt"
	"os"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	"github.com/cuemby/warren/packaging/document"
)

// main writes the man page and the configuration file of the manager into a folder. If the program
// is built with the tag "documents", this function replaces the manager's main function.
func main() {
	if err := documents(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(exitFailed)
	}
}

func documents(dir string) error {
	var f flags
	model, err := document.Model(program(), &f)
	if err != nil {
		return err
	}
	page := document.Daemon(model, document.Also{Heading: "COMMANDS", Entries: [][2]string{
		{"warren-manager config check [flags]", "Checks the configuration file and the flags, then exits: with 0 if a manager could start with them, otherwise with 2. If root runs it without flags, it checks as the user warren-manager, because this user must be able to read all files of the manager."},
	}}, document.Also{Heading: "FILES", Entries: [][2]string{
		{"/etc/warren/manager.yaml", "The configuration."},
		{"/etc/credstore/warren-manager.join-token", "The join token. The unit passes it to the manager as a credential. The file may be missing."},
		{"/var/lib/warren/manager", "The manager's identity and the state of the cluster."},
	}}, document.Also{Heading: "EXIT STATUS", Entries: [][2]string{
		{"0", "The manager was stopped."},
		{"1", "The manager could not continue: see its log."},
		{"2", "The flags or the configuration are wrong."},
	}}, document.Also{Heading: "SEE ALSO", Entries: [][2]string{{"warrenctl(1), warren-agent(8)", ""}}})
	return document.Write(dir, []document.Page{page}, map[string]string{
		"manager.yaml":   document.Config(model, "/etc/warren/manager.yaml"),
		"manager.format": fmt.Sprintln(dataformat.Manager()),
	})
}
