package authority

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
)

// AddressKey returns the key with which two nodes authenticate their messages about floating addresses. Each pair
// has its own key, so the removal of a node changes no key of the others.
func (a *Authority) AddressKey(node, other string) ([]byte, error) {
	k, ok := a.ClusterKey()
	if !ok {
		return nil, errNoKey
	}
	return k.Derive(fmt.Sprintf("warren floating addresses\x00%s\x00%s", min(node, other), max(node, other))), nil
}

// Derive returns a key of 32 bytes for one purpose. All managers get the same key, so it is not stored.
func (k Key) Derive(purpose string) []byte {
	mac := hmac.New(sha256.New, k.secret)
	mac.Write([]byte(purpose))
	return mac.Sum(nil)
}
