package specs

import (
	"encoding/base64"
	"errors"
	"strings"
)

// EABKeyFile is the shared file with the key for external account binding (EAB, RFC 8555 section
// 7.3.4). It proves to a CA that the cluster may create an account there.
const EABKeyFile = "acme/eab.key"

// ParseEABKey returns a key for external account binding in base64url without padding, which is the
// form in ACME. Some CAs show their keys with padding, or in standard base64.
func ParseEABKey(text string) (string, error) {
	key := strings.NewReplacer("+", "-", "/", "_").Replace(strings.TrimRight(strings.TrimSpace(text), "="))
	if decoded, err := base64.RawURLEncoding.DecodeString(key); err != nil || len(decoded) == 0 {
		return "", errors.New("is not a key in base64url: copy the HMAC key exactly as the CA shows it")
	}
	return key, nil
}
