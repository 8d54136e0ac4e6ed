package stacks

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "compose", "lists the last {} deploys", DeployHistory)
}
