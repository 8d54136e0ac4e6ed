package restic

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// Path returns the path of restic's binary. Each daemon's package has its own copy. Without packages,
// it is warren-restic, beside the daemon or in $PATH. A distribution's restic may be too old.
func Path() (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", fmt.Errorf("find restic: %w", err)
	}
	dir, daemon := filepath.Split(self)
	packaged := filepath.Join(dir, "../libexec", daemon, "restic")
	for _, name := range []string{packaged, dir + "warren-restic", "warren-restic"} {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("backups of stacks need %s, which is missing: install the package %s again, "+
		"or run `make bin/warren-restic` and copy this file to %s", packaged, daemon, dir)
}

// Repository is a repository that a REST server on a unix socket has at the path /NAME/.
type Repository struct {
	// Socket must not contain a colon.
	Socket, Name string
	// KeyID is the key to try first. Each wrong key costs about half a second.
	KeyID string
	// PasswordFile can also be a pipe, such as /dev/fd/3.
	PasswordFile string
}

// Env returns the environment with which restic uses the repository. It contains no secret.
func (r Repository) Env() []string {
	return []string{
		"RESTIC_REPOSITORY=rest:http+unix://" + r.Socket + ":/" + r.Name + "/",
		"RESTIC_KEY_HINT=" + r.KeyID,
		"RESTIC_PASSWORD_FILE=" + r.PasswordFile,
	}
}
