package specs

import (
	"slices"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxReceivedSecrets limits how many secrets a ReceivedSecrets names, because the state contains
// one for each node. Only nodes with tasks of thousands of short-lived secrets reach this limit.
const maxReceivedSecrets = 1000

// ReceivedSecret returns what to record when a node receives a version of a secret. It returns nil
// for a config, because a config is not secret.
func ReceivedSecret(id string, version uint64) *warrenv1.ReceivedSecrets {
	if strings.HasPrefix(id, SecretID(warrenv1.SecretKind_SECRET_KIND_CONFIG, "")) {
		return nil
	}
	return &warrenv1.ReceivedSecrets{Secrets: []*warrenv1.ReceivedSecret{{Id: id, Version: version}}}
}

// MergeReceived returns what a node has received in total. It returns `all` itself if `more`
// contains nothing new, and otherwise a copy.
func MergeReceived(all, more *warrenv1.ReceivedSecrets) *warrenv1.ReceivedSecrets {
	merged := all
	change := func() {
		if merged == all {
			merged = &warrenv1.ReceivedSecrets{Secrets: slices.Clone(all.GetSecrets())}
			if all != nil {
				merged.WebKeys = all.WebKeys
			}
		}
	}
	newest := map[string]uint64{}
	for _, r := range all.GetSecrets() {
		newest[r.GetId()] = r.GetVersion()
	}
	for _, r := range more.GetSecrets() {
		version, known := newest[r.GetId()]
		if known && version >= r.GetVersion() {
			continue
		}
		change()
		if known {
			merged.Secrets = slices.DeleteFunc(merged.GetSecrets(), func(old *warrenv1.ReceivedSecret) bool { return old.GetId() == r.GetId() })
		}
		merged.Secrets = append(merged.Secrets, r)
		newest[r.GetId()] = r.GetVersion()
	}
	if more != nil && more.WebKeys != nil && (all == nil || all.WebKeys == nil || all.GetWebKeys() < more.GetWebKeys()) {
		change()
		merged.WebKeys = new(more.GetWebKeys())
	}
	if surplus := len(merged.GetSecrets()) - maxReceivedSecrets; surplus > 0 {
		merged.Secrets = merged.GetSecrets()[surplus:]
	}
	return merged
}
