package requests

import (
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// InternalCertificate is the name of the shared file with the certificate of the internal CA.
const InternalCertificate = "internal/ca.crt"

const internalKey = "internal/ca.key"

// DeleteInternalCA deletes the internal CA, and reports whether there was one. warren-ingress then
// creates a new one, and replaces the certificates that the old one has issued.
func DeleteInternalCA(s state.Snapshot, t *state.Transaction) (found bool) {
	for _, name := range []string{InternalCertificate, internalKey} {
		file := s.Secret(specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SHARED_FILE, name))
		if file == nil {
			continue
		}
		found = true
		if data := s.SecretData(state.SecretDataID(file.GetMeta().GetId(), specs.CurrentVersion(file).GetNumber())); data != nil {
			t.Delete(data)
		}
		t.Delete(file)
	}
	return found
}
