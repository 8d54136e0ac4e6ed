package dashboard

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"golang.org/x/sync/singleflight"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/outbound"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// providerTimeout limits each request to the identity provider.
	providerTimeout = 10 * time.Second
	// descriptionLife is how long the managers use the provider's description of itself.
	descriptionLife = time.Hour
	defaultClaim    = "groups"
	maxName         = 128 // characters of a person's name
	maxPath         = 1024
	maxShownGroups  = 20
)

// provider reads how the identity provider describes itself. All people who wait for a description
// share one request, and its failure.
type provider struct {
	client   *http.Client
	requests singleflight.Group
	last     atomic.Pointer[description]
}

type description struct {
	*oidc.Provider
	issuer    string
	read      time.Time
	supported struct { // see OpenID Connect Discovery 1.0, section 3
		Scopes      []string `json:"scopes_supported"`
		AuthMethods []string `json:"token_endpoint_auth_methods_supported"`
	}
}

func newProviderClient(store *state.Store) *http.Client {
	return &http.Client{
		Timeout:   providerTimeout,
		Transport: inputlimit.Transport{Next: outbound.Transport{CAs: store.TrustedCAs}, Server: "the identity provider", Limit: 1 << 20},
	}
}

func (p *provider) get(ctx context.Context, issuer string) (*description, error) {
	if last := p.last.Load(); last != nil && last.issuer == issuer && time.Since(last.read) < descriptionLife {
		return last, nil
	}
	shared, err, _ := p.requests.Do(issuer, func() (any, error) {
		found, err := oidc.NewProvider(oidc.ClientContext(context.WithoutCancel(ctx), p.client), issuer)
		if err != nil {
			return nil, err
		}
		read := &description{Provider: found, issuer: issuer, read: time.Now()}
		if err := found.Claims(&read.supported); err != nil {
			return nil, err
		}
		p.last.Store(read)
		return read, nil
	})
	read, _ := shared.(*description)
	return read, err
}

// client returns the identity provider, and the dashboard as its client.
func (h *Handler) client(s state.Snapshot, r *http.Request) (*description, *oauth2.Config, error) {
	settings := s.Cluster().GetSpec().GetDashboard()
	found, err := h.provider.get(r.Context(), settings.GetIssuer())
	if err != nil {
		return nil, nil, err
	}
	config := &oauth2.Config{
		ClientID: settings.GetClientId(), Endpoint: found.Endpoint(), RedirectURL: "https://" + r.Host + callbackPath,
		Scopes: []string{oidc.ScopeOpenID, "profile", "email"},
	}
	// Providers may also accept clients without a password, because of PKCE.
	if secret := s.Secret(specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, specs.DashboardSecret)); secret.GetSpec().GetForBackups() {
		value, err := h.Authority.OpenSecret(s, secret.GetMeta().GetId(), specs.CurrentVersion(secret).GetNumber())
		if err != nil {
			return nil, nil, err
		}
		config.ClientSecret = string(value)
	}
	// Otherwise, the first attempt sends the secret in a header. Some providers then refuse the code
	// in the second attempt.
	methods := found.supported.AuthMethods
	if config.ClientSecret == "" || len(methods) > 0 && !slices.Contains(methods, "client_secret_basic") {
		config.Endpoint.AuthStyle = oauth2.AuthStyleInParams
	}
	return found, config, nil
}

// begin sends a person who has opened a view to the identity provider.
func (h *Handler) begin(w http.ResponseWriter, r *http.Request, s state.Snapshot) {
	// path.Clean also removes a second slash at the start, after which browsers expect a host name.
	to := (&url.URL{Path: path.Clean("/" + r.URL.Path), RawQuery: r.URL.RawQuery}).String()
	if len(to) > maxPath {
		to = "/"
	}
	h.redirect(w, r, s, signIn{Path: to, GroupsScope: true})
}

// redirect starts an attempt to sign in, with the path and the scope in `started`.
func (h *Handler) redirect(w http.ResponseWriter, r *http.Request, s state.Snapshot, started signIn) {
	found, config, err := h.client(s, r)
	if err != nil {
		h.fail(w, r, time.Now(), fmt.Errorf("the identity provider cannot be used: %w", err))
		return
	}
	// Some providers send the groups only if the client asks for them, and others refuse the scope.
	if started.GroupsScope = started.GroupsScope && slices.Contains(found.supported.Scopes, defaultClaim); started.GroupsScope {
		config.Scopes = append(config.Scopes, defaultClaim)
	}
	started.State, started.Nonce, started.Verifier = rand.Text(), rand.Text(), oauth2.GenerateVerifier()
	started.Expires = time.Now().Add(signInLife)
	if err := h.setCookie(w, s, signInCookieOf(started.State), started, signInLife); err != nil {
		h.fail(w, r, time.Now(), err)
		return
	}
	w.Header().Set("Cache-Control", "no-store")
	http.Redirect(w, r, config.AuthCodeURL(started.State, oidc.Nonce(started.Nonce), oauth2.S256ChallengeOption(started.Verifier)), http.StatusSeeOther)
}

// finish answers the request with which a person returns from the identity provider.
func (h *Handler) finish(w http.ResponseWriter, r *http.Request, s state.Snapshot) {
	began, query := time.Now(), r.URL.Query()
	cookie := signInCookieOf(query.Get("state"))
	var started signIn
	if !h.readCookie(r, s, cookie, &started) || time.Now().After(started.Expires) ||
		subtle.ConstantTimeCompare([]byte(query.Get("state")), []byte(started.State)) != 1 {
		show(w, http.StatusBadRequest, message{Title: "This sign-in has ended", Text: []string{"It took too long, or began in another browser."}, Link: "/", Action: "Sign in"})
		return
	}
	removeCookie(w, cookie)
	// Keycloak lists the scopes of all clients, but accepts only those of this client.
	if query.Get("error") == "invalid_scope" && started.GroupsScope {
		h.redirect(w, r, s, signIn{Path: started.Path})
		return
	}
	if refused := query.Get("error"); refused != "" {
		if refused == "invalid_scope" {
			refused += " (allow the client the scopes openid, profile and email)"
		}
		h.fail(w, r, began, fmt.Errorf("the identity provider has refused the sign-in: %s", texts.Shorten(strings.TrimSpace(refused+" "+query.Get("error_description")), maxPath)))
		return
	}
	claims, err := h.claims(r, s, started, query.Get("code"))
	if err != nil {
		h.fail(w, r, began, err)
		return
	}
	settings := s.Cluster().GetSpec().GetDashboard()
	claim := cmp.Or(settings.GetGroupsClaim(), defaultClaim)
	groups, found := claims.groups(claim), session{Subject: claims.text("sub"), Name: claims.name(), Expires: began.Add(sessionLife)}
	role := warrenv1.Role_ROLE_UNSPECIFIED
	for _, group := range groups {
		if given := settings.GetRoles()[group]; given > role { // viewer, operator, admin
			role, found.Group = given, group
		}
	}
	who := caller.From(r.Context())
	who.Name, who.Subject = found.Name, found.Subject
	if role == warrenv1.Role_ROLE_UNSPECIFIED {
		removeCookie(w, sessionCookie) // of an earlier group
		h.Record(caller.With(r.Context(), who), began, connect.NewError(connect.CodePermissionDenied, "none of the person's groups has a role"))
		show(w, http.StatusForbidden, noRole(found.Name, claim, groups, len(settings.GetRoles()) == 0))
		return
	}
	who.Role, who.Group = role, found.Group
	if err := h.setCookie(w, s, sessionCookie, found, sessionLife); err != nil {
		h.fail(w, r, began, err)
		return
	}
	setName(w, found.Name)
	h.Record(caller.With(r.Context(), who), began, nil)
	http.Redirect(w, r, started.Path, http.StatusSeeOther)
}

// noRole explains why a person cannot use the dashboard, and what an administrator can do.
func noRole(name, claim string, groups []string, unset bool) message {
	m := message{Title: name + " has no role in this cluster", Link: "/", Action: "Sign in again"}
	switch {
	case len(groups) == 0:
		m.Text = append(m.Text, fmt.Sprintf("The identity provider has sent no groups in the claim %q. An administrator of the provider can add this claim to the ID token. If it has another name, an administrator of the cluster can set it:", claim))
		m.Command = "warrenctl cluster update --oidc-groups-claim NAME"
	case unset:
		m.Text = append(m.Text, "No group has a role yet, so nobody can sign in.")
	}
	if len(groups) > 0 {
		shown := strings.Join(groups[:min(len(groups), maxShownGroups)], ", ")
		m.Text = append(m.Text, "Your groups: "+shown+".", "An administrator of the cluster can give one of them a role:")
		m.Command = "warrenctl cluster update --oidc-role '" + strings.ReplaceAll(groups[0], "'", `'\''`) + "=viewer'"
	}
	return m
}

// fail shows why a person cannot sign in. Details can be secret, so only the log has them.
func (h *Handler) fail(w http.ResponseWriter, r *http.Request, began time.Time, err error) {
	h.Record(r.Context(), began, rpc.NewError(connect.CodeUnavailable, err))
	text := "The audit log of the managers contains the reason."
	if errors.Is(err, errSignedWithSecret) {
		text = "For administrators: " + errSignedWithSecret.Error() + "."
	}
	show(w, http.StatusBadGateway, message{Title: "You cannot sign in at the moment", Text: []string{text}, Link: "/", Action: "Try again"})
}

// signOut ends a session in this browser.
func signOut(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost { // a link of another site must not sign people out
		http.Redirect(w, r, "/", http.StatusSeeOther)
		return
	}
	removeCookie(w, sessionCookie)
	removeCookie(w, nameCookie)
	http.Redirect(w, r, signedOutPath, http.StatusSeeOther)
}
