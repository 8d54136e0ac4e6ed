package gitsource

import warrenv1 "github.com/cuemby/warren/proto/warren/v1"

// The sockets of the units.
const (
	FetchSocket  = "/run/warren/git-fetch.sock"
	DeploySocket = "/run/warren/git-deploy.sock"
)

// FetchRequest is the JSON that the leader sends to the unit warren-git-fetch.
type FetchRequest struct {
	Remote
	Head
	Paths    []string
	ProxyURL string
}

// Fetched is the answer, as one line of JSON. Without an error, a tar archive follows.
type Fetched struct {
	// Commit can be newer than the one in the request.
	Commit *warrenv1.GitCommit
	// Entries is the number of the archive's entries. tar itself does not notice a missing end.
	Entries int
	Error   string
	// Refused is set if the commit causes the error, so that another attempt is useless.
	Refused bool
}

// The unit warren-git-deploy speaks HTTP/2 on its connection. The leader serves the API there, and
// these paths.
const (
	JobPath    = "/git/job"    // returns a Job
	FilesPath  = "/git/files"  // returns the archive, with decrypted files
	ResultPath = "/git/result" // receives a Result
)

// Job says what the unit warren-git-deploy must deploy.
type Job struct {
	Stack, Commit string
	Source        *warrenv1.GitSource
	Entries       int
	DryRun        bool
}

// Result is the result of a Job.
type Result struct {
	// Output is what `stack deploy` has printed.
	Output string
	// Next says why the commit is not deployed.
	Next *warrenv1.GitNext
	// Error is set if another attempt may succeed.
	Error string
}
