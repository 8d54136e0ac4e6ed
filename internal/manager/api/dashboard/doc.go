// Package dashboard serves the page of the package internal/webui on the managers' port: to
// users with certificates, and to people who sign in at an identity provider with OpenID Connect.
//
// Read dashboard.go first. The page's calls pass the same steps as all other calls of the API. Each
// manager can answer each request, because cookies contain everything that a manager has to know
// about a person: see cookie.go.
package dashboard
