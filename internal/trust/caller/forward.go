package caller

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// header is the HTTP header in which a manager sends the original caller when it forwards a call to
// another manager. The receiver ignores the header if the sender is not a manager.
const header = "Warren-Caller"

// maxHeader limits the size of the header Warren-Caller. maxReason limits the size of the reason
// for a refused certificate, which is a part of this header.
const (
	maxHeader = 8 << 10
	maxReason = 1 << 10
)

// forwarded is the content of the header Warren-Caller: the original caller, in JSON.
type forwarded struct {
	Role    string
	Name    string    `json:",omitempty"`
	Local   bool      `json:",omitempty"`
	Addr    string    `json:",omitempty"`
	Key     []byte    `json:",omitempty"`
	Issuer  string    `json:",omitempty"`
	Expires time.Time `json:",omitzero"`
	Subject string    `json:",omitempty"`
	Group   string    `json:",omitempty"`
	SignIn  string    `json:",omitempty"`
	Refused string    `json:",omitempty"` // a key of kinds
	Why     string    `json:",omitempty"` // the text of Refused

	ExpiredNode string `json:",omitempty"`
	Task        string `json:",omitempty"`
	TaskService string `json:",omitempty"`
}

// kinds contains the reasons to refuse a certificate for which the package `access` returns a
// special error message. The key is the name of the reason in the header Warren-Caller.
var kinds = map[string]error{
	"expired": pki.ErrExpired, "early": pki.ErrNotYetValid, "foreign": pki.ErrForeign, "none": pki.ErrNone,
}

// refusal is the reason why another manager refused the caller's certificate, as read from the
// header Warren-Caller.
type refusal struct {
	kind error // nil if the reason is not in kinds
	why  string
}

// Error implements error.
func (r refusal) Error() string { return r.why }

// Unwrap returns one of the errors in the map `kinds`, so that errors.Is recognizes the reason.
func (r refusal) Unwrap() error { return r.kind }

// Forward writes the caller c into the headers h of a forwarded call. If the caller itself has sent
// a header Warren-Caller, Forward replaces it.
func Forward(h http.Header, c Caller) {
	p := forwarded{
		Role: pki.RoleName(c.Role), Name: c.Name, Local: c.Local, Addr: c.Addr,
		Key: c.Key, Issuer: c.Issuer, Expires: c.Expires, Subject: c.Subject, Group: c.Group, SignIn: c.SignIn,
		ExpiredNode: c.ExpiredNode, Task: c.Task, TaskService: c.TaskService,
	}
	if c.Refused != nil {
		p.Why = c.Refused.Error()
		p.Why = p.Why[:min(len(p.Why), maxReason)]
		for name, kind := range kinds {
			if errors.Is(c.Refused, kind) {
				p.Refused = name
			}
		}
	}
	text, err := json.Marshal(p)
	if err != nil {
		panic(err) // cannot fail: the struct contains only strings, bytes and times
	}
	h.Set(header, base64.StdEncoding.EncodeToString(text))
}

// forwardedCaller returns the original caller of a call that the manager `via` has forwarded. It
// returns false if there is no header Warren-Caller. If this header is malformed, the caller is
// anonymous.
func forwardedCaller(h http.Header, via string) (Caller, bool) {
	value := h.Get(header)
	if value == "" {
		return Caller{}, false
	}
	nobody := Caller{Role: warrenv1.Role_ROLE_ANONYMOUS, Via: via}
	if len(value) > maxHeader {
		return nobody, true
	}
	text, err := base64.StdEncoding.DecodeString(value)
	if err != nil {
		return nobody, true
	}
	var p forwarded
	if err := json.Unmarshal(text, &p); err != nil {
		return nobody, true
	}
	nobody.Addr = p.Addr
	if p.ExpiredNode != "" {
		nobody.ExpiredNode, nobody.Key = p.ExpiredNode, p.Key
	}
	if p.Why != "" {
		nobody.Refused = refusal{kinds[p.Refused], p.Why}
	}
	role, err := pki.ParseRole(p.Role)
	if err != nil || p.Name == "" {
		return nobody, true
	}
	return Caller{
		Role: role, Name: p.Name, Local: p.Local, Addr: p.Addr,
		Key: p.Key, Issuer: p.Issuer, Expires: p.Expires, Subject: p.Subject, Group: p.Group, SignIn: p.SignIn,
		Task: p.Task, TaskService: p.TaskService, Via: via,
	}, true
}
