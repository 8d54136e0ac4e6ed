package dashboard

import (
	"cmp"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"unicode"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"
	"golang.org/x/oauth2"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/texts"
)

var errSignedWithSecret = errors.New("the identity provider signs its ID tokens with the client secret (HS256), which Warren " +
	"does not accept: give it an RSA or EC key for this client; in Authentik, choose a Signing Key in the settings of the provider")

// claims is what the identity provider says about a person.
type claims map[string]any

// claims exchanges the code that the identity provider has given a person for the person's claims.
func (h *Handler) claims(r *http.Request, s state.Snapshot, started signIn, code string) (claims, error) {
	ctx := oidc.ClientContext(r.Context(), h.provider.client)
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
	if err != nil && signedWithSecret(text) {
		return nil, errSignedWithSecret
	}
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
	if all.find(claim) != nil {
		return all, nil
	}
	// Some providers keep their ID tokens small.
	more, err := userInfo(ctx, found, token, id.Subject)
	if more.find(claim) == nil && claim != "email" {
		// By default, Keycloak puts the roles only in the access token, whose audience is not the client.
		access, invalid := found.Verifier(&oidc.Config{SkipClientIDCheck: true}).Verify(ctx, token.AccessToken)
		if other := (claims{}); invalid == nil && access.Subject == id.Subject && access.Claims(&other) == nil && other.find(claim) != nil {
			more[claim], err = other.find(claim), nil
		}
	}
	groups := more.find(claim)
	maps.Copy(more, all) // the claims of the ID token take precedence
	more[claim] = groups
	return more, err
}

// userInfo asks the identity provider for more claims about a person. The result is never nil.
func userInfo(ctx context.Context, provider *description, token *oauth2.Token, subject string) (claims, error) {
	more := claims{}
	if provider.UserInfoEndpoint() == "" {
		return more, nil
	}
	info, err := provider.UserInfo(ctx, oauth2.StaticTokenSource(token))
	if err != nil {
		return more, fmt.Errorf("the identity provider does not describe the user: %w", err)
	}
	if info.Subject != subject { // OpenID Connect Core 1.0, section 5.3.2
		return more, errors.New("the identity provider has described another user")
	}
	return more, info.Claims(&more)
}

// signedWithSecret reports whether a token has an HMAC instead of a signature.
func signedWithSecret(token string) bool {
	_, err := jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{jose.HS256, jose.HS384, jose.HS512})
	return err == nil
}

// find returns the value of a claim, or nil. Dots in the name select nested claims. Names can also contain
// dots themselves, as in https://example.com/roles or resource_access.ops.example.com.roles.
func (c claims) find(name string) any {
	if value, ok := c[name]; ok {
		return value
	}
	for i, r := range name {
		if nested, ok := c[name[:i]].(map[string]any); ok && r == '.' {
			if value := claims(nested).find(name[i+1:]); value != nil {
				return value
			}
		}
	}
	return nil
}

func (c claims) text(name string) string {
	text, _ := c.find(name).(string)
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
	list, _ := c.find(claim).([]any)
	var groups []string
	for _, item := range list {
		if group, ok := item.(string); ok {
			groups = append(groups, group)
		}
	}
	return groups
}
