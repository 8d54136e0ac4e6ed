package certificates

import (
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// orderTimeout limits how long a CA may take to check a host name and to issue the certificate.
const orderTimeout = 10 * time.Minute

// acmeAuthority is an ACME CA, with the account that the cluster has there.
type acmeAuthority struct {
	m         *Manager
	directory string
	client    *acme.Client

	mu      sync.Mutex // while the account is read or created
	account *account   // nil before it is needed
}

// account is an account at a CA. Its JSON is the content of the shared file, so that another node
// can continue with it.
type account struct {
	Account acme.Account `json:"account"`
	Key     string       `json:"key"` // in PEM
	// NextKey is set while the account gets a new key. If this is interrupted, nobody knows which
	// of the two keys the CA accepts.
	NextKey string `json:"next_key,omitempty"`
	// Generation is IngressSettings.key_generation when the key was created.
	Generation uint64 `json:"generation,omitempty"`
}

func newACMEAuthority(m *Manager, directory string) *acmeAuthority {
	transport := &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: 30 * time.Second}).DialContext,
		TLSHandshakeTimeout:   30 * time.Second,
		ResponseHeaderTimeout: 30 * time.Second,
		IdleConnTimeout:       time.Minute,
		ForceAttemptHTTP2:     true,
		TLSClientConfig:       &tls.Config{MinVersion: tls.VersionTLS12},
	}
	limited := inputlimit.Transport{Next: transport, Server: "the certificate authority", Limit: 1 << 20}
	return &acmeAuthority{m: m, directory: directory, client: &acme.Client{
		Directory:  directory,
		UserAgent:  "warren-ingress/" + version.Version,
		HTTPClient: &http.Client{Transport: limits{limited}, Timeout: time.Minute},
	}}
}

// accountFile is the shared file with the account.
func (a *acmeAuthority) accountFile() string {
	name := a.directory
	if u, err := url.Parse(a.directory); err == nil {
		name = u.Host + u.Path
	}
	return "acme/" + certmagic.StorageKeys.Safe(strings.ReplaceAll(name, "/", "-")) + "/account.json"
}

// issue orders a certificate for the host. If `old` is set, the order says that the new certificate
// replaces it, so that the CA does not count the new one as an additional certificate (RFC 9773
// section 5).
func (a *acmeAuthority) issue(ctx context.Context, host string, settings *warrenv1.AcmeSettings, old *x509.Certificate) (*issued, *acme.RenewalInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	solvers, err := a.solvers(host)
	if err != nil {
		return nil, nil, err
	}
	key, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	request, err := acmez.NewCSR(key, []string{host})
	if err != nil {
		return nil, nil, err
	}
	client := acmez.Client{Client: a.client, ChallengeSolvers: solvers}
	var chains []acme.Certificate
	for range 3 {
		var registered acme.Account
		if registered, err = a.register(ctx, settings); err != nil {
			return nil, nil, fmt.Errorf("create an account at the CA: %w", err)
		}
		var order acmez.OrderParameters
		if order, err = acmez.OrderParametersFromCSR(registered, request); err != nil {
			return nil, nil, err
		}
		order.Replaces = old
		if isAddress(host) {
			if order.Profile, err = a.addressProfile(ctx); err != nil {
				return nil, nil, err
			}
		}
		chains, err = client.ObtainCertificate(ctx, order)
		var problem acme.Problem
		if !errors.As(err, &problem) {
			break
		}
		if problem.Type == acme.ProblemTypeAccountDoesNotExist {
			// The CA has lost its accounts. This happens with CAs for tests. The next attempt
			// creates another account.
			if err := a.forget(ctx, registered); err != nil {
				return nil, nil, err
			}
			continue
		}
		_, checked := problem.Resource.(acme.Authorization)
		if old == nil || checked || problem.Type == acme.ProblemTypeRateLimited {
			break
		}
		old = nil // the CA may not know the old certificate, or may have issued it for another account
	}
	if err != nil {
		return nil, nil, err
	}
	if len(chains) == 0 {
		return nil, nil, errors.New("the CA has sent no certificate")
	}
	i, err := newIssued(a.directory, chains[0].ChainPEM, key)
	if err != nil {
		return nil, nil, fmt.Errorf("the CA has sent a certificate that cannot be used: %w", err)
	}
	return i, chains[0].RenewalInfo, nil
}

// shortlived is the profile with which Let's Encrypt issues certificates for IP addresses. They are
// valid for 160 hours (https://letsencrypt.org/docs/profiles/#shortlived).
const shortlived = "shortlived"

// addressProfile returns the profile for the certificate of an IP address, or "" if the CA does not
// have the profile that Let's Encrypt requires.
func (a *acmeAuthority) addressProfile(ctx context.Context) (string, error) {
	directory, err := a.client.GetDirectory(ctx)
	if err != nil || directory.Meta == nil {
		return "", err
	}
	if _, offered := directory.Meta.Profiles[shortlived]; !offered {
		return "", nil
	}
	return shortlived, nil
}

// solvers returns the methods by which the CA can check the host name. If one check fails, the
// order is repeated with another method. Only wildcard names use the program that changes DNS
// records: they cannot be checked in another way, and the program may not be able to change the
// records of all domains.
func (a *acmeAuthority) solvers(host string) (map[string]acmez.Solver, error) {
	if strings.HasPrefix(host, "*.") {
		if a.m.options.DNSHook == "" {
			return nil, errNoHook
		}
		return map[string]acmez.Solver{acme.ChallengeTypeDNS01: newHookSolver(a.m.options.DNSHook, a.m.resolvers, a.m.options.Logger)}, nil
	}
	solvers := map[string]acmez.Solver{}
	for _, challenge := range a.m.challengeTypes {
		solvers[challenge] = sharedSolver{a.m}
	}
	return solvers, nil
}

// register returns the cluster's account. It creates one if necessary, and changes its e-mail
// address if the user has changed it.
func (a *acmeAuthority) register(ctx context.Context, settings *warrenv1.AcmeSettings) (acme.Account, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.account == nil {
		stored := &account{}
		if json.Unmarshal(a.m.file(a.accountFile()), stored) == nil {
			if key, err := decodeKey(stored.Key); err == nil {
				stored.Account.PrivateKey = key
				a.account = stored
			}
		}
	}
	var contact []string
	if email := settings.GetEmail(); email != "" {
		contact = []string{"mailto:" + email}
	}
	generation := a.m.keyGeneration()
	if a.account != nil && a.account.Generation < generation {
		if err := a.replaceKey(ctx, generation); err != nil {
			return acme.Account{}, fmt.Errorf("replace the key of the account, which others may know: %w", err)
		}
	}
	if a.account != nil {
		if len(contact) == 0 || slices.Equal(a.account.Account.Contact, contact) {
			return a.account.Account, nil
		}
		changed := a.account.Account
		changed.Contact = contact
		changed, err := a.client.UpdateAccount(ctx, changed)
		if err == nil {
			changed.Location, changed.Contact = a.account.Account.Location, contact // the CA may leave them out
			return a.store(ctx, &account{Account: changed, Key: a.account.Key, Generation: a.account.Generation})
		}
		var problem acme.Problem
		if !errors.As(err, &problem) || problem.Type != acme.ProblemTypeAccountDoesNotExist {
			return acme.Account{}, err
		}
		// The CA has lost its accounts: see issue. The new account replaces the stored one.
	}

	key, encoded, err := newEncodedKey()
	if err != nil {
		return acme.Account{}, err
	}
	created, err := a.create(ctx, acme.Account{Contact: contact, TermsOfServiceAgreed: true, PrivateKey: key}, settings.GetEabKeyId())
	if err != nil {
		return acme.Account{}, err
	}
	created.Contact = contact
	return a.store(ctx, &account{Account: created, Key: encoded, Generation: generation})
}

// replaceKey gives the account a new key (RFC 8555 section 7.3.5). The account itself stays,
// because some CAs accept a key for external account binding only once.
func (a *acmeAuthority) replaceKey(ctx context.Context, generation uint64) error {
	next := *a.account
	if next.NextKey == "" {
		_, encoded, err := newEncodedKey()
		if err != nil {
			return err
		}
		next.NextKey = encoded
		if _, err := a.store(ctx, &next); err != nil { // now, so that the CA never knows a key that is lost
			return err
		}
	}
	key, err := decodeKey(next.NextKey)
	if err != nil {
		return err
	}
	changed := next.Account
	if _, err = a.client.AccountKeyRollover(ctx, next.Account, key); err != nil {
		// An earlier attempt may have succeeded without an answer.
		changed.PrivateKey = key
		if _, unknown := a.client.GetAccount(ctx, changed); unknown != nil {
			if problem, ok := errors.AsType[acme.Problem](err); ok && problem.Type == acme.ProblemTypeAccountDoesNotExist {
				a.account = nil // the CA has lost its accounts: see issue
				return nil
			}
			return err
		}
	}
	changed.PrivateKey = key
	_, err = a.store(ctx, &account{Account: changed, Key: next.NextKey, Generation: generation})
	return err
}

// newEncodedKey returns a new private key, also in PEM.
func newEncodedKey() (crypto.Signer, string, error) {
	key, err := newKey()
	if err != nil {
		return nil, "", err
	}
	encoded, err := x509.MarshalPKCS8PrivateKey(key)
	return key, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encoded})), err
}

func decodeKey(text string) (crypto.Signer, error) {
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return nil, errors.New("there is no private key in PEM format")
	}
	return parseKey(block.Bytes)
}

// accountKeyError is an error about the key for external account binding: the CA requires one, or
// does not accept the one that the cluster has.
type accountKeyError struct{ error }

func (e accountKeyError) Unwrap() error { return e.error }

// create creates an account at the CA. If the cluster has a key for external account binding,
// `keyID` is its identifier.
func (a *acmeAuthority) create(ctx context.Context, wanted acme.Account, keyID string) (acme.Account, error) {
	if keyID != "" {
		key, err := specs.ParseEABKey(string(a.m.file(specs.EABKeyFile)))
		if err != nil {
			return acme.Account{}, accountKeyError{errors.New("this node has not received the key for external account binding")}
		}
		if err := wanted.SetExternalAccountBinding(ctx, a.client, acme.EAB{KeyID: keyID, MACKey: key}); err != nil {
			return acme.Account{}, err
		}
	}
	created, err := a.client.NewAccount(ctx, wanted)
	created.ExternalAccountBinding = nil // later requests do not need it
	if problem, ok := errors.AsType[acme.Problem](err); ok {
		switch problem.Type {
		case acme.ProblemTypeExternalAccountRequired:
			return created, accountKeyError{err}
		case acme.ProblemTypeUnauthorized, acme.ProblemTypeMalformed: // CAs use both for wrong keys
			if keyID != "" {
				return created, accountKeyError{err}
			}
		}
	}
	return created, err
}

func (a *acmeAuthority) store(ctx context.Context, changed *account) (acme.Account, error) {
	content, err := json.Marshal(changed)
	if err != nil {
		return acme.Account{}, err
	}
	if err := a.m.write(ctx, a.accountFile(), content); err != nil {
		return acme.Account{}, err
	}
	a.account = changed
	return changed.Account, nil
}

// forget removes an account that the CA no longer has.
func (a *acmeAuthority) forget(ctx context.Context, lost acme.Account) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.account == nil || a.account.Account.Location != lost.Location {
		return nil // another order has already created the next account
	}
	a.account = nil
	return a.m.remove(ctx, a.accountFile())
}

// revoke revokes a certificate because its key is known to others. The request is signed with this
// key: then the CA also refuses the key for other certificates.
func (a *acmeAuthority) revoke(ctx context.Context, i *issued) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	key := i.pair.PrivateKey.(crypto.Signer) // as parsePair has checked
	err := a.client.RevokeCertificate(ctx, acme.Account{}, i.pair.Leaf, key, acme.ReasonKeyCompromise)
	var problem acme.Problem
	if errors.As(err, &problem) && problem.Type == acme.ProblemTypeAlreadyRevoked {
		return nil
	}
	return err
}

// renewalInfo returns when the CA wants a certificate to be renewed (RFC 9773).
func (a *acmeAuthority) renewalInfo(ctx context.Context, leaf *x509.Certificate) (*acme.RenewalInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	info, err := a.client.GetRenewalInfo(ctx, leaf)
	return &info, err
}

// limits records the time until which a CA refuses requests, because acmez does not return it.
type limits struct{ http.RoundTripper }

// retryAfterKey is the key of a *time.Time in the context of a request.
type retryAfterKey struct{}

func (l limits) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := l.RoundTripper.RoundTrip(r)
	if err != nil || response.StatusCode != http.StatusTooManyRequests && response.StatusCode != http.StatusServiceUnavailable {
		return response, err
	}
	if until, ok := r.Context().Value(retryAfterKey{}).(*time.Time); ok {
		*until = retryAfter(response.Header.Get("Retry-After"), time.Now())
	}
	return response, nil
}

// retryAfter returns the time of a Retry-After header (RFC 9110 section 10.2.3), or the zero time.
func retryAfter(header string, now time.Time) time.Time {
	if seconds, err := strconv.Atoi(header); err == nil && seconds >= 0 {
		return now.Add(time.Duration(min(seconds, 7*24*3600)) * time.Second)
	}
	at, _ := http.ParseTime(header)
	if latest := now.Add(7 * 24 * time.Hour); at.After(latest) {
		return latest
	}
	return at
}
