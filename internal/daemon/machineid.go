package daemon

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"os"
)

// application is a part of each digest, so that Warren's digests differ from the digests of other
// programs.
const application = "github.com/cuemby/warren: machine"

// MachineID returns a digest of this machine's id. It is empty if the machine has no id.
//
// The id itself must not leave the machine: machine-id(5) asks programs to hash it with a key of
// their own.
func MachineID() string {
	// The second file belongs to D-Bus. It is for systems without systemd.
	return machineID("/etc/machine-id", "/var/lib/dbus/machine-id")
}

func machineID(paths ...string) string {
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if err != nil {
			continue
		}
		// During the first boot, the file is empty or contains the word "uninitialized".
		id, err := hex.DecodeString(string(bytes.TrimSpace(content)))
		if err != nil || len(id) == 0 {
			continue
		}
		hash := hmac.New(sha256.New, id)
		hash.Write([]byte(application))
		return hex.EncodeToString(hash.Sum(nil)[:16])
	}
	return ""
}
