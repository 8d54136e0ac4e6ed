package dashboard

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/url"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// sessionLife is how long people can use the dashboard until they have to sign in again. The
	// identity provider then checks their groups.
	sessionLife = 8 * time.Hour
	// signInLife limits how long a person may take at the identity provider.
	signInLife = 15 * time.Minute
)

// Browsers accept cookies with the prefix __Host- only over HTTPS, and only from this very host. So
// no other site of the domain can set them.
const (
	sessionCookie = "__Host-warren-session"
	// signInCookie is the start of the name. The start of signIn.State follows, so that a browser
	// that opens several windows can sign in in all of them at the same time.
	signInCookie = "__Host-warren-sign-in-"
	// nameCookie has the name of the person. The page reads it.
	nameCookie = "__Host-warren-user"
)

func signInCookieOf(state string) string { return signInCookie + state[:min(len(state), 8)] }

// session describes a person who has signed in.
type session struct {
	Subject, Name, Group string
	Expires              time.Time
}

// signIn is what the manager must know when the identity provider sends a person back.
type signIn struct {
	State, Nonce, Verifier string
	Path                   string // the view that the person wanted to open
	GroupsScope            bool   // the request has asked for the scope groups
	Expires                time.Time
}

// purpose returns the purpose for which cookies are encrypted. No cookie can replace another one.
func purpose(s state.Snapshot, cookie string) string {
	return cookie + " " + authority.SignInSettings(s)
}

// setCookie encrypts a value with the key that all managers have.
func (h *Handler) setCookie(w http.ResponseWriter, s state.Snapshot, name string, value any, life time.Duration) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	key, _ := h.Authority.ClusterKey() // Seal fails without a key
	sealed, err := key.Seal(purpose(s, name), text)
	if err != nil {
		return err
	}
	http.SetCookie(w, &http.Cookie{
		Name: name, Value: base64.RawURLEncoding.EncodeToString(sealed), Path: "/", MaxAge: int(life.Seconds()),
		Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode, // Strict would hide it after the way back from the provider
	})
	return nil
}

// readCookie reads a cookie of setCookie. It reports whether the cookie exists and is valid.
func (h *Handler) readCookie(r *http.Request, s state.Snapshot, name string, value any) bool {
	cookie, err := r.Cookie(name)
	if err != nil {
		return false
	}
	sealed, err := base64.RawURLEncoding.DecodeString(cookie.Value)
	if err != nil {
		return false
	}
	key, _ := h.Authority.ClusterKey() // Open fails without a key
	text, err := key.Open(purpose(s, name), sealed)
	return err == nil && json.Unmarshal(text, value) == nil
}

func removeCookie(w http.ResponseWriter, name string) {
	http.SetCookie(w, &http.Cookie{Name: name, Path: "/", MaxAge: -1, Secure: true, SameSite: http.SameSiteLaxMode})
}

func setName(w http.ResponseWriter, name string) {
	http.SetCookie(w, &http.Cookie{
		Name: nameCookie, Value: url.PathEscape(name), Path: "/", MaxAge: int(sessionLife.Seconds()), Secure: true, SameSite: http.SameSiteLaxMode,
	})
}

// Identify returns a handler that identifies people by their session, and passes requests to the
// handler `next`. Callers with a certificate, or on this machine, stay who they are.
func (h *Handler) Identify(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, s := caller.From(r.Context()), h.Store.Snapshot()
		var found session
		if who.Role == warrenv1.Role_ROLE_ANONYMOUS && servesHost(s, r) && h.readCookie(r, s, sessionCookie, &found) && time.Now().Before(found.Expires) {
			// The group may have another role by now, or none.
			if role, ok := s.Cluster().GetSpec().GetDashboard().GetRoles()[found.Group]; ok {
				who = caller.Caller{
					Role: role, Name: found.Name, Expires: found.Expires, Addr: who.Addr,
					Subject: found.Subject, Group: found.Group, SignIn: authority.SignInSettings(s),
				}
				r = r.WithContext(caller.With(r.Context(), who))
			}
		}
		next.ServeHTTP(w, r)
	})
}
