package specs

import (
	"fmt"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// GitUserPrefix and the name of a stack form the name of the user who deploys the stack's commits.
// The names of stored users cannot contain a colon.
const GitUserPrefix = "git:"

// ShortCommit returns the start of a commit's id, or "" for nil.
func ShortCommit(c *warrenv1.GitCommit) string { return fmt.Sprintf("%.7s", c.GetId()) }

// DescribeCommit returns a text such as "3f2a9c1 (Anna: Add a cache)", or "" for nil.
func DescribeCommit(c *warrenv1.GitCommit) string {
	switch {
	case c.GetAuthor() == "":
		return ShortCommit(c)
	case c.GetSubject() == "":
		return fmt.Sprintf("%s (%s)", ShortCommit(c), c.GetAuthor())
	}
	return fmt.Sprintf("%s (%s: %s)", ShortCommit(c), c.GetAuthor(), c.GetSubject())
}

// GitIsOpen reports whether the newest commit of a stack has no result yet.
func GitIsOpen(status *warrenv1.GitStatus) bool {
	return status.GetState() == warrenv1.GitState_GIT_STATE_WAITING || status.GetState() == warrenv1.GitState_GIT_STATE_DEPLOYING
}
