package main

import (
	"flag"
	"testing"

	"github.com/cuemby/warren/internal/daemon/daemonflags/daemonflagstest"
)

// referencePage is the reference of all configuration keys of the daemons.
const referencePage = "../../docs/reference/configuration.md"

var updateReference = flag.Bool("update", false, "write this daemon's part of docs/reference/configuration.md")

func TestReferenceDocumentationUpToDate(t *testing.T) {
	daemonflagstest.CheckReference[flags](t, program(), referencePage, nil, *updateReference)
}

func TestMirrorOldFlagsStillExist(t *testing.T) { daemonflagstest.CheckReleased[flags](t, program()) }
