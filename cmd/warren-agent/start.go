//go:build !documents

package main

import (
	"os"

	"github.com/cuemby/warren/internal/agent/runtime/initproc"
)

func main() {
	if initproc.Invoked(os.Args) { // this program runs as process 1 of a container
		os.Exit(initproc.Run(os.Args[1:]))
	}
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
}
