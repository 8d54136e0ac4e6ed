package requests

import (
	"encoding/base64"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/model/reason"
)

// maxPage is the maximum number of objects on a page, and the default.
const maxPage = 1000

// PageSize returns the number of objects on a page, for the number that the caller wants.
func PageSize(asked uint32) int {
	if asked == 0 {
		return maxPage
	}
	return int(asked)
}

// Cursor is a position in a list: the sort key of the last returned object. It stays valid when
// objects are created or deleted.
type Cursor []string

// Token returns the cursor as a page token.
func (c Cursor) Token() string {
	return base64.RawURLEncoding.EncodeToString([]byte(strings.Join(c, "\x00")))
}

// ParseToken returns the cursor in a page token, or nil for an empty token. It fails if the cursor
// does not have this number of parts.
func ParseToken(token string, parts int) (Cursor, error) {
	if token == "" {
		return nil, nil
	}
	raw, err := base64.RawURLEncoding.DecodeString(token)
	if c := Cursor(strings.Split(string(raw), "\x00")); err == nil && len(c) == parts {
		return c, nil
	}
	return nil, refusal.Invalid(reason.NewProblem("page_token", "is not a page token of this list: remove it to get the first page", "page_token"))
}
