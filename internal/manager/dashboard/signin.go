package dashboard

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"connectrpc.com/connect/v2"
	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"golang.org/x/sync/singleflight"

	"github.com/cuemby/warren/internal/caller"
	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/specs"
	"github.com/cuemby/warren/internal/texts"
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

var providerClient = &http.Client{
	Timeout:   providerTimeout,
	Transport: inputlimit.Transport{Next: http.DefaultTransport, Server: "the identity provider", Limit: 1 << 20},
}

func (p *provider) get(ctx context.Context, issuer string) (*description, error) {
	if last := p.last.Load(); last != nil && last.issuer == issuer && time.Since(last.read) < descriptionLife {
		return last, nil
	}
	shared, err, _ := p.requests.Do(issuer, func() (any, error) {
		found, err := oidc.NewProvider(oidc.ClientContext(context.WithoutCancel(ctx), providerClient), issuer)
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
	// Some providers send the groups only if the client asks for them, and others refuse the scope.
	if slices.Contains(found.supported.Scopes, defaultClaim) {
		config.Scopes = append(config.Scopes, defaultClaim)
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

// begin sends a person to the identity provider.
func (h *Handler) begin(w http.ResponseWriter, r *http.Request, s state.Snapshot) {
	_, config, err := h.client(s, r)
	if err != nil {
		h.fail(w, r, time.Now(), fmt.Errorf("the identity provider cannot be used: %w", err))
		return
	}
	// path.Clean also removes a second slash at the start, after which browsers expect a host name.
	to := (&url.URL{Path: path.Clean("/" + r.URL.Path), RawQuery: r.URL.RawQuery}).String()
	if len(to) > maxPath {
		to = "/"
	}
	started := signIn{State: rand.Text(), Nonce: rand.Text(), Verifier: oauth2.GenerateVerifier(), Path: to, Expires: time.Now().Add(signInLife)}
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
	if refused := query.Get("error"); refused != "" {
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
	show(w, http.StatusBadGateway, message{Title: "You cannot sign in at the moment", Text: []string{"The audit log of the managers contains the reason."}, Link: "/", Action: "Try again"})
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

// claims is what the identity provider says about a person.
type claims map[string]any

// claims exchanges the code that the identity provider has given a person for the person's claims.
func (h *Handler) claims(r *http.Request, s state.Snapshot, started signIn, code string) (claims, error) {
	ctx := oidc.ClientContext(r.Context(), providerClient)
	found, config, err := h.client(s, r)
	if err != nil {
		return nil, err
	}
	token, err := config.Exchange(ctx, code, oauth2.VerifierOption(started.Verifier))
	if err != nil {
		return nil, fmt.Errorf("the identity provider has refused the code, or the dashboard as its client: %w", err)
	}
	text, _ := token.Extra("id_token").(string)
	id, err := found.Verifier(&oidc.Config{ClientID: config.ClientID}).Verify(ctx, text)
	if err != nil {
		return nil, fmt.Errorf("the ID token of the identity provider is invalid: %w", err)
	}
	if id.Subject == "" {
		return nil, errors.New("the ID token of the identity provider names no person")
	}
	if subtle.ConstantTimeCompare([]byte(id.Nonce), []byte(started.Nonce)) != 1 {
		return nil, errors.New("the ID token of the identity provider belongs to another sign-in")
	}
	all := claims{}
	if err := id.Claims(&all); err != nil {
		return nil, err
	}
	claim := cmp.Or(s.Cluster().GetSpec().GetDashboard().GetGroupsClaim(), defaultClaim)
	if _, ok := all[claim]; ok || found.UserInfoEndpoint() == "" {
		return all, nil
	}
	// Some providers keep their ID tokens small.
	info, err := found.UserInfo(ctx, oauth2.StaticTokenSource(token))
	if err != nil {
		return nil, fmt.Errorf("the identity provider does not describe the user: %w", err)
	}
	if info.Subject != id.Subject { // OpenID Connect Core 1.0, section 5.3.2
		return nil, errors.New("the identity provider has described another user")
	}
	more := claims{}
	if err := info.Claims(&more); err != nil {
		return nil, err
	}
	maps.Copy(more, all) // the signed claims have precedence
	return more, nil
}

func (c claims) text(name string) string {
	text, _ := c[name].(string)
	return text
}

// name returns the name of the person for the audit log.
func (c claims) name() string {
	name := strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return -1
	}, cmp.Or(c.text("preferred_username"), c.text("email"), c.text("sub")))
	return cmp.Or(texts.Shorten(name, maxName), "unknown")
}

// groups returns the groups in a claim. Some providers send a single group as text. If the claim is
// the person's address, only a verified one counts: at some providers, people can enter any address.
func (c claims) groups(claim string) []string {
	if claim == "email" && fmt.Sprint(c["email_verified"]) != "true" { // some providers send it as text
		return nil
	}
	if one := c.text(claim); one != "" {
		return []string{one}
	}
	list, _ := c[claim].([]any)
	var groups []string
	for _, item := range list {
		if group, ok := item.(string); ok {
			groups = append(groups, group)
		}
	}
	return groups
}
