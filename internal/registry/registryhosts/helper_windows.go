package registryhosts

import "os/exec"

// cancelGroup does nothing, because Windows has no process groups that a signal could end. At the
// timeout, only the credential helper itself ends.
func cancelGroup(*exec.Cmd) {}
