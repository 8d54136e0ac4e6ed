package reason

import (
	"cmp"
	"fmt"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Certificate returns why a host name has no new certificate, and what users can do about it. The
// remedy is empty if users can only wait.
func Certificate(r *warrenv1.Reason) (problem, remedy string) {
	d := r.GetCertificate()
	host, ca := cmp.Or(d.GetHost(), "the host name"), cmp.Or(d.GetCa(), "the CA")
	at := ""
	if d.GetAddress() != "" {
		at = " at " + d.GetAddress()
	}
	switch r.GetCode() {
	case warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_DNS:
		problem = "the CA finds no valid address of " + host + " in the DNS"
		remedy = "create a DNS record that points to a node with warren-ingress"
	case warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_CONNECTION:
		problem = "the CA cannot connect to " + host + at
		remedy = "open the ports 80 and 443 in the firewalls, and check that the address belongs to a node with warren-ingress"
	case warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_OTHER_SERVER:
		problem = "another server" + at + " answers for " + host
		remedy = "let the DNS record point only to nodes with warren-ingress"
	case warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_RATE_LIMITED:
		problem = "the CA issues no more certificates for " + host + " at the moment"
		remedy = "wait: Warren tries again when the CA allows it"
	case warrenv1.ReasonCode_REASON_CODE_CA_UNREACHABLE:
		problem = "the node cannot reach " + ca
		remedy = "check its connection to the Internet, or the URL: `warrenctl cluster update --acme-directory URL`"
	case warrenv1.ReasonCode_REASON_CODE_CA_ACCOUNT_KEY:
		problem = ca + " does not let the cluster create an account"
		remedy = "request a key for external account binding (EAB) from the CA, and store it: `warrenctl cluster update --acme-eab-key-id ID --acme-eab-key-file FILE`"
	case warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_SECRET:
		secret := cmp.Or(d.GetSecret(), "SECRET")
		problem = fmt.Sprintf("the secret %s has no valid certificate for %s", secret, host)
		remedy = fmt.Sprintf("store the certificates and the private key in PEM: `warrenctl secret update %s FILE`", secret)
	default:
		problem = "the certificate of " + host + " could not be obtained"
	}
	return problem + because(r.GetText()), remedy
}

// certificate returns both parts as one text.
func certificate(r *warrenv1.Reason) string {
	problem, remedy := Certificate(r)
	if remedy == "" {
		return problem
	}
	return strings.TrimRight(problem, ". ") + "; " + remedy
}
