package certificates

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func route(host string) *warrenv1.Route { return &warrenv1.Route{Host: host} }

// Another node than the one that orders the certificate answers the CA.
func TestCertificateObtainedWithAnswerOfAnotherNode(t *testing.T) {
	for _, challenge := range []string{acme.ChallengeTypeHTTP01, acme.ChallengeTypeTLSALPN01} {
		t.Run(challenge, func(t *testing.T) {
			t.Parallel()
			cluster := startCluster(t, 2, Options{})
			cluster.nodes[0].challengeTypes = []string{challenge}
			ca := startCA(t, cluster.nodes[1])
			cluster.configure(ca.directory, 0, route("shop.test"))
			state := cluster.wait("shop.test", hasExpiry)
			if !strings.HasPrefix(state.GetIssuer(), "Pebble") || state.GetProblem() != nil {
				t.Errorf("the state is %v", state)
			}
			for at, m := range cluster.nodes {
				certificate := served(t, m, "shop.test")
				if ca.state.GetCertificateBySerial(certificate.Leaf.SerialNumber) == nil || len(certificate.Certificate) != 2 {
					t.Errorf("node %d does not serve the certificate together with the one of its issuer", at)
				}
			}
			for name := range cluster.files {
				if strings.HasPrefix(name, challengeFolder) {
					t.Errorf("the file %s remains", name)
				}
			}
		})
	}
}

func TestRenewAndRevokeCertificate(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 2, Options{})
	ca := startCA(t, cluster.nodes[1])
	cluster.configure(ca.directory, 0, route("shop.test"))
	cluster.wait("shop.test", hasExpiry)
	for _, revoke := range []bool{false, true} {
		old := served(t, cluster.nodes[1], "shop.test")
		state, err := cluster.nodes[0].Renew(t.Context(), "Shop.test", revoke)
		if err != nil || state.GetExpiresAt() == nil {
			t.Fatalf("renew, revoke=%t: %v, %v", revoke, state, err)
		}
		renewed := served(t, cluster.nodes[1], "shop.test")
		if renewed.Leaf.SerialNumber.Cmp(old.Leaf.SerialNumber) == 0 || renewed.Leaf.PublicKey == old.Leaf.PublicKey {
			t.Errorf("revoke=%t: the certificate or its key is the same as before", revoke)
		}
		if revoked := ca.state.GetRevokedCertificateBySerial(old.Leaf.SerialNumber); (revoked != nil) != revoke {
			t.Errorf("revoke=%t: the CA has revoked %v", revoke, revoked)
		} else if revoke && *revoked.Reason != acme.ReasonKeyCompromise {
			t.Errorf("the reason of the revocation is %d", *revoked.Reason)
		}
	}
	if _, err := cluster.nodes[0].Renew(t.Context(), "other.test", false); err == nil || !strings.Contains(err.Error(), "no route") {
		t.Errorf("renew a host without a route: %v", err)
	}
	if _, err := cluster.nodes[1].Renew(t.Context(), "shop.test", false); err == nil {
		t.Error("a node that does not manage the certificates has renewed one")
	}
}

func TestRenewCertificateAfterCALostItsData(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 1, Options{})
	ca := startCA(t, cluster.nodes[0])
	cluster.configure(ca.directory, 0, route("shop.test"))
	cluster.wait("shop.test", hasExpiry)
	for _, email := range []string{"ops@warren.test", "new@warren.test"} { // the first one is the address of the account
		ca.restart()
		cluster.nodes[0].Apply(&warrenv1.IngressUpdate{Settings: &warrenv1.IngressSettings{
			Acme: &warrenv1.AcmeSettings{Directory: ca.directory, Email: email}, ManagesCertificates: true, ClusterId: "c1",
		}})
		if _, err := cluster.nodes[0].Renew(t.Context(), "shop.test", false); err != nil {
			t.Fatalf("%s: %v", email, err)
		}
		if ca.state.GetCertificateBySerial(served(t, cluster.nodes[0], "shop.test").Leaf.SerialNumber) == nil {
			t.Errorf("%s: the node does not serve the new certificate", email)
		}
	}
}

// The first node orders a certificate and is lost before it can store the answer for the CA.
func TestOtherNodeObtainsCertificateAfterNodeLoss(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 2, Options{})
	ca := startCA(t, cluster.nodes[1])
	ordered := make(chan struct{})
	cluster.block = func(ctx context.Context, name string) {
		if strings.HasPrefix(name, challengeFolder) {
			close(ordered)
			<-ctx.Done()
		}
	}
	cluster.configure(ca.directory, 0, route("shop.test"))
	<-ordered
	cluster.mu.Lock()
	cluster.block = nil
	accounts := len(cluster.files)
	cluster.mu.Unlock()
	cluster.configure(ca.directory, 1, route("shop.test"))
	cluster.wait("shop.test", hasExpiry)
	served(t, cluster.nodes[0], "shop.test")
	if files := len(cluster.files); accounts != 1 || files != 2 {
		t.Errorf("there were %d and then %d files, want only the account, and then also the certificate", accounts, files)
	}
}

func TestCertificateOrderOfRouteRemovedAndAddedAgain(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 1, Options{})
	ca := startCA(t, cluster.nodes[0])
	ordered, cancelled := make(chan struct{}), make(chan struct{})
	var once sync.Once
	cluster.block = func(ctx context.Context, name string) {
		if strings.HasPrefix(name, challengeFolder) {
			once.Do(func() {
				close(ordered)
				<-ctx.Done()
				close(cancelled)
			})
		}
	}
	cluster.configure(ca.directory, 0, route("shop.test"))
	<-ordered
	cluster.configure(ca.directory, 0)
	<-cancelled
	cluster.configure(ca.directory, 0, route("shop.test"))
	if state := cluster.wait("shop.test", func(s *warrenv1.CertificateState) bool { return hasExpiry(s) || hasProblem(s) }); hasProblem(state) {
		t.Errorf("the state is %v", state)
	}
}

func TestCertificateStateShowsProblemsWithCA(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 1, Options{})
	closed := listen(t)
	address := closed.Addr().String()
	_ = closed.Close()
	cluster.configure("https://"+address+"/dir", 0, route("shop.test"))
	state := cluster.wait("shop.test", hasProblem)
	if state.GetProblem().GetCode() != warrenv1.ReasonCode_REASON_CODE_CA_UNREACHABLE || state.GetRetryAt() == nil {
		t.Errorf("without a CA, the state is %v", state)
	}

	ca := startCA(t, New(Options{})) // a server that does not belong to the cluster
	cluster.configure(ca.directory, 0, route("shop.test"), route("*.shop.test"))
	for host, want := range map[string]warrenv1.ReasonCode{
		"shop.test":   warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_OTHER_SERVER,
		"*.shop.test": warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_FAILED,
	} {
		state := cluster.wait(host, func(s *warrenv1.CertificateState) bool {
			return s.GetProblem().GetCertificate().GetCa() == ca.directory
		})
		if state.GetProblem().GetCode() != want || (state.GetRetryAt() == nil) != (host == "*.shop.test") {
			t.Errorf("the state of %s is %v, want %v", host, state, want)
		}
	}

	ca.mu.Lock()
	ca.front = cluster.nodes[0] // the user has corrected the DNS
	ca.mu.Unlock()
	if state, err := cluster.nodes[0].Renew(t.Context(), "shop.test", false); err != nil || state.GetProblem() != nil {
		t.Errorf("after the remedy: %v, %v", state, err)
	}
}

func TestAccountCreatedWithExternalAccountBinding(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 1, Options{})
	ca := startCA(t, cluster.nodes[0])
	const right, wrong = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W", "AAAAZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W"
	ca.accountKeys = map[string]string{"kid-1": right}
	ca.restart()
	cluster.configure(ca.directory, 0, route("shop.test"))
	apply := func(keyID string, files ...*warrenv1.SharedFile) {
		cluster.nodes[0].Apply(&warrenv1.IngressUpdate{Files: files, Settings: &warrenv1.IngressSettings{
			Acme: &warrenv1.AcmeSettings{Directory: ca.directory, EabKeyId: keyID}, ManagesCertificates: true, ClusterId: "c1",
		}})
	}
	key := func(content string) *warrenv1.SharedFile {
		return &warrenv1.SharedFile{Name: specs.EABKeyFile, Content: []byte(content)}
	}
	refused := func(words string) {
		t.Helper()
		cluster.wait("shop.test", func(s *warrenv1.CertificateState) bool {
			return s.GetProblem().GetCode() == warrenv1.ReasonCode_REASON_CODE_CA_ACCOUNT_KEY && strings.Contains(s.GetProblem().GetText(), words)
		})
	}
	refused("must include a value for the 'externalAccountBinding' field")
	apply("kid-2", key(right))
	refused("not known")
	apply("kid-1", key(wrong))
	refused("verification error")
	cluster.nodes[0].Apply(&warrenv1.IngressUpdate{Files: []*warrenv1.SharedFile{key(right)}})
	cluster.wait("shop.test", hasExpiry)

	apply("") // the cluster has an account now
	if _, err := cluster.nodes[0].Renew(t.Context(), "shop.test", false); err != nil {
		t.Errorf("renew without the key: %v", err)
	}
}

func TestInternalCADoesNotWaitForPublicCA(t *testing.T) {
	cluster := startCluster(t, 1, Options{})
	silent := listen(t) // accepts connections and never answers
	defer silent.Close()
	routes := []*warrenv1.Route{route("shop.internal")}
	for i := range maxOrders {
		routes = append(routes, route(fmt.Sprintf("h%d.test", i)))
	}
	cluster.configure("https://"+silent.Addr().String()+"/dir", 0, routes...)
	cluster.wait("shop.internal", hasExpiry)
}

func TestWildcardCertificateWithDNSHook(t *testing.T) {
	t.Parallel()
	hook := filepath.Join(t.TempDir(), "hook")
	cluster := startCluster(t, 1, Options{DNSHook: hook})
	ca := startCA(t, cluster.nodes[0])
	script := fmt.Sprintf("#!/bin/sh\n[ $# = 3 ] || exit 1\ncase $1 in\npresent) echo \"$2 $3\" >%[1]q;;\ncleanup) rm %[1]q;;\nesac\n", ca.txtFile)
	cluster.nodes[0].resolvers = []string{ca.dns}
	ca.hidden.Store(2) // Warren asks twice for each check, and the CA only once
	if err := os.WriteFile(hook, []byte("#!/bin/sh\necho the provider refuses the password >&2\nexit 3\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	cluster.configure(ca.directory, 0, route("*.shop.test"))
	if state := cluster.wait("*.shop.test", hasProblem); !strings.Contains(state.GetProblem().GetText(), "refuses the password") {
		t.Errorf("the problem is %v", state.GetProblem())
	}
	if err := os.WriteFile(hook, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.nodes[0].Renew(t.Context(), "*.shop.test", false); err != nil {
		t.Fatal(err)
	}
	if names := served(t, cluster.nodes[0], "a.shop.test").Leaf.DNSNames; !slices.Equal(names, []string{"*.shop.test"}) {
		t.Errorf("the certificate is for %v", names)
	}
	if _, err := os.Stat(ca.txtFile); !os.IsNotExist(err) {
		t.Errorf("the DNS record remains: %v", err)
	}
}

func TestCertificateForAddress(t *testing.T) {
	for _, challenge := range []string{acme.ChallengeTypeHTTP01, acme.ChallengeTypeTLSALPN01} {
		t.Run(challenge, func(t *testing.T) {
			t.Parallel()
			cluster := startCluster(t, 2, Options{})
			node, answering := cluster.nodes[0], cluster.nodes[1]
			node.challengeTypes = []string{challenge}
			ca := startCA(t, answering)
			ca.profiles[shortlived] = 160 * 3600
			ca.restart()
			cluster.configure(ca.directory, 0)
			// The CA can only reach this address here, for which no CA would issue a certificate.
			answering.hosts.Store(&map[string]*host{"127.0.0.1": {source: source{ca: ca.directory}}})
			i, _, err := newACMEAuthority(node, ca.directory).issue(t.Context(), "127.0.0.1", &warrenv1.AcmeSettings{}, nil)
			if err != nil {
				t.Fatal(err)
			}
			leaf := i.pair.Leaf
			if life := leaf.NotAfter.Sub(leaf.NotBefore).Round(time.Hour); leaf.VerifyHostname("127.0.0.1") != nil || life != 160*time.Hour {
				t.Errorf("the certificate is for %v and valid for %v", names(i.pair), life)
			}
		})
	}
}

func TestCertificateWithoutServerName(t *testing.T) {
	cluster := startCluster(t, 1, Options{})
	cluster.configure("https://ca.example/dir", 0, route("10.0.0.5"), route("shop.internal"))
	cluster.wait("10.0.0.5", hasExpiry)
	client, server := net.Pipe()
	defer client.Close()
	defer server.Close()
	certificate, err := cluster.nodes[0].GetCertificate(&tls.ClientHelloInfo{Conn: server})
	if err != nil || certificate.Leaf.VerifyHostname("10.0.0.5") != nil {
		t.Errorf("a client behind a NAT gets %v, %v", certificate, err)
	}
}

func TestCertificatesForManyHosts(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 2, Options{})
	ca := startCA(t, cluster.nodes[1])
	var routes []*warrenv1.Route
	for i := range hosts {
		routes = append(routes, route(fmt.Sprintf("h%d.test", i)))
	}
	cluster.configure(ca.directory, 0, routes...)
	for _, r := range routes {
		cluster.wait(r.GetHost(), hasExpiry)
		served(t, cluster.nodes[1], r.GetHost())
	}
}

// hosts is the number of hosts in TestCertificatesForManyHosts. 500 hosts work too, but take a
// minute.
const hosts = 20
