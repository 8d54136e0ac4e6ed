package certificates

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/mholt/acmez/v3/acme"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The CA and the account in testdata/stored.json.
const (
	storedDirectory = "https://127.0.0.1:33449/dir"
	storedAccount   = "acme/127.0.0.1-33449-dir/account.json"
)

// storedFiles returns the shared files that commit f7ef30a9 wrote for shop.test, with a certificate
// of Pebble, and for *.shop.internal. Never write the file again: clusters have such data.
func storedFiles(t *testing.T) (files map[string]string) {
	t.Helper()
	content, err := os.ReadFile("testdata/stored.json")
	if err == nil {
		err = json.Unmarshal(content, &files)
	}
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestStoredCertificatesAreServed(t *testing.T) {
	files := storedFiles(t)
	synctest.Test(t, func(t *testing.T) { // its clock stands before the end of all certificates
		u := &warrenv1.IngressUpdate{
			Full:     true,
			Services: []*warrenv1.WebService{{ServiceId: "shop", Routes: []*warrenv1.Route{route("shop.test"), route("*.shop.internal")}}},
			Settings: &warrenv1.IngressSettings{Acme: &warrenv1.AcmeSettings{Directory: storedDirectory}},
		}
		for name, content := range files {
			u.Files = append(u.Files, &warrenv1.SharedFile{Name: name, Content: []byte(content)})
		}
		m := New(Options{Logger: slog.New(slog.DiscardHandler)})
		m.Apply(u)
		for _, host := range []string{"shop.test", "www.shop.internal"} {
			if err := served(t, m, host).Leaf.VerifyHostname(host); err != nil {
				t.Error(err)
			}
		}

		block, _ := pem.Decode([]byte(files["internal/ca.crt"]))
		root, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		next, err := (&internalAuthority{m: m}).issue(t.Context(), "new.internal", "c1")
		if err == nil {
			err = next.pair.Leaf.CheckSignatureFrom(root)
		}
		if err != nil {
			t.Errorf("issue a certificate with the stored internal CA: %v", err)
		}
	})
}

func TestStoredAccountOrdersCertificate(t *testing.T) {
	t.Parallel()
	for directory, want := range map[string]string{
		storedDirectory: storedAccount, defaultDirectory: "acme/acme-v02.api.letsencrypt.org-directory/account.json",
	} {
		if got := (&acmeAuthority{directory: directory}).accountFile(); got != want {
			t.Errorf("the account for %s is in %s, want %s", directory, got, want)
		}
	}

	// Pebble has no disk. So the test registers the stored key again, and changes the account's URL.
	cluster := startCluster(t, 1, Options{})
	ca := startCA(t, cluster.nodes[0])
	authority := newACMEAuthority(cluster.nodes[0], ca.directory)
	content := storedFiles(t)[storedAccount]
	var stored account
	err := json.Unmarshal([]byte(content), &stored)
	if err == nil {
		stored.Account.PrivateKey, err = decodeKey(stored.Key)
	}
	if err != nil {
		t.Fatal(err)
	}
	registered, err := authority.client.NewAccount(t.Context(), acme.Account{PrivateKey: stored.Account.PrivateKey, TermsOfServiceAgreed: true})
	if err != nil {
		t.Fatal(err)
	}
	content = strings.Replace(content, stored.Account.Location, registered.Location, 1)
	cluster.files[authority.accountFile()] = []byte(content)

	cluster.configure(ca.directory, 0, route("shop.test"))
	cluster.wait("shop.test", hasExpiry)
	if string(cluster.nodes[0].file(authority.accountFile())) != content {
		t.Error("the node has replaced the stored account")
	}
}
