//go:build documents

package main

import (
	"context"
	"fmt"
	"os"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command/completion"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/packaging/document"
)

// main writes warrenctl's files for packages to a folder. If the program is built with the tag
// "documents", this function replaces warrenctl's main function.
func main() {
	var c cli
	parser := newParser(context.Background(), &c, output.Standard(context.Background()), os.Exit, nil)
	err := document.Write(os.Args[1], document.CommandLine(parser.Model), map[string]string{
		"warrenctl.bash": completion.Script("bash", parser.Model.Name),
		"warrenctl.zsh":  completion.Script("zsh", parser.Model.Name),
		"warrenctl.fish": completion.Script("fish", parser.Model.Name),
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(failure.Failed)
	}
}
