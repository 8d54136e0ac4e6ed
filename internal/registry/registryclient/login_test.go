package registryclient

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestCheckRegistryLogin(t *testing.T) {
	nobody(t)
	basic := fake(t, "anna")
	var server *httptest.Server
	server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch user, _, _ := r.BasicAuth(); {
		case r.URL.Path == "/token" && user == "anna":
			fmt.Fprint(w, `{"token": "for anna"}`)
		case r.Header.Get("Authorization") == "Bearer for anna":
		default:
			w.Header().Set("WWW-Authenticate", `Bearer realm="`+server.URL+`/token",service="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer server.Close()
	for _, host := range []string{basic, strings.TrimPrefix(server.URL, "http://")} {
		if err := CheckLogin(t.Context(), host, &warrenv1.RegistryLogin{Username: "anna", Password: "x"}); err != nil {
			t.Errorf("%s: %v", host, err)
		}
		if err := CheckLogin(t.Context(), host, &warrenv1.RegistryLogin{Username: "bob", Password: "x"}); !errors.Is(err, ErrLoginRefused) {
			t.Errorf("%s: %v", host, err)
		}
	}
	if err := CheckLogin(t.Context(), "nowhere.invalid", &warrenv1.RegistryLogin{Username: "anna", Password: "x"}); err == nil || errors.Is(err, ErrLoginRefused) {
		t.Errorf("got %v", err)
	}
}

func TestReadLoginsStoredByDocker(t *testing.T) {
	config := nobody(t)
	if login, err := StoredLogin(t.Context(), "docker.io"); login != nil || err != nil {
		t.Errorf("without a file: got %v and %v", login, err)
	}
	if err := os.MkdirAll(filepath.Dir(config), 0o700); err != nil {
		t.Fatal(err)
	}
	auths := `{"auths": {"https://index.docker.io/v1/": {"auth": "YW5uYTpzZWNyZXQ="}, "token.example": {"auth": "YW5uYTo=", "identitytoken": "t"}}}`
	if err := os.WriteFile(config, []byte(auths), 0o600); err != nil {
		t.Fatal(err)
	}
	for registry, want := range map[string]string{"docker.io": "anna secret", "token.example": " t", "other.example": " "} {
		login, err := StoredLogin(t.Context(), registry)
		if got := login.GetUsername() + " " + login.GetPassword(); got != want || err != nil {
			t.Errorf("%s: got %q and %v", registry, got, err)
		}
	}
}
