package state

import (
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// secretKind describes how the state stores secrets and configs, without their values.
// specs.SecretID returns their ids.
var secretKind = &kind[*warrenv1.Secret]{
	table: statev1.Table_TABLE_SECRET,
	name:  "secret or config",
	wrap: func(s *warrenv1.Secret) *statev1.Object {
		return &statev1.Object{Kind: &statev1.Object_Secret{Secret: s}}
	},
	unwrap: (*statev1.Object).GetSecret,
}

// secretDataKind describes how the state stores the values of secrets and configs. SecretDataID
// returns their ids.
var secretDataKind = &kind[*statev1.SecretData]{
	table: statev1.Table_TABLE_SECRET_DATA,
	name:  "value",
	wrap: func(d *statev1.SecretData) *statev1.Object {
		return &statev1.Object{Kind: &statev1.Object_SecretData{SecretData: d}}
	},
	unwrap: (*statev1.Object).GetSecretData,
}

// SecretDataID returns the id of one value of a secret.
func SecretDataID(secretID string, version uint64) string {
	return secretID + "/" + strconv.FormatUint(version, 10)
}

// ParseSecretDataID returns the secret and the version that an id of SecretDataID contains.
func ParseSecretDataID(id string) (secretID string, version uint64) {
	slash := strings.LastIndexByte(id, '/')
	version, _ = strconv.ParseUint(id[slash+1:], 10, 64) // SecretDataID always writes a number
	return id[:max(slash, 0)], version
}

// Secret returns the secret or the config with the given id.
func (s Snapshot) Secret(id string) *warrenv1.Secret { return secretKind.in(s).get(id) }

// Secrets iterates over all secrets, or all configs, by name.
func (s Snapshot) Secrets(kind warrenv1.SecretKind) iter.Seq[*warrenv1.Secret] {
	return secretKind.in(s).byIDPrefix(specs.SecretID(kind, ""))
}

// UploadLife is how long the state keeps an uploaded value that no deploy uses.
const UploadLife = time.Hour

// Uploads iterates over the uploaded values of a secret or a config, which are not a value of one of
// its versions yet. The key is the number of the version that can use the value. Clients upload the
// values of a large stack before they deploy the stack, so the secret itself may not exist yet.
func (s Snapshot) Uploads(secretID string) iter.Seq2[uint64, *statev1.SecretData] {
	return func(yield func(uint64, *statev1.SecretData) bool) {
		versions := map[uint64]bool{}
		for _, v := range s.Secret(secretID).GetVersions() {
			versions[v.GetNumber()] = true
		}
		for data := range secretDataKind.in(s).byIDPrefix(secretID + "/") {
			_, number := ParseSecretDataID(data.GetMeta().GetId())
			if !versions[number] && !yield(number, data) {
				return
			}
		}
	}
}

// AllSecretData iterates over the values of all secrets and configs.
func (s Snapshot) AllSecretData() iter.Seq[*statev1.SecretData] { return secretDataKind.in(s).all() }

// SecretData returns the value with the given id.
func (s Snapshot) SecretData(id string) *statev1.SecretData { return secretDataKind.in(s).get(id) }
