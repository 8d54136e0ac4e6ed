package certificates

import (
	"context"
	"errors"
	"net/netip"
	"net/url"
	"strings"

	"github.com/mholt/acmez/v3/acme"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// codes has the reasons for the errors of ACME CAs (RFC 8555 section 6.7).
var codes = map[string]warrenv1.ReasonCode{
	acme.ProblemTypeDNS:               warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_DNS,
	acme.ProblemTypeConnection:        warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_CONNECTION,
	acme.ProblemTypeTLS:               warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_OTHER_SERVER,
	acme.ProblemTypeUnauthorized:      warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_OTHER_SERVER,
	acme.ProblemTypeIncorrectResponse: warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_OTHER_SERVER,
	acme.ProblemTypeRateLimited:       warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_RATE_LIMITED,
}

// problemOf returns the reason why a host has no new certificate.
func problemOf(err error, host string, s source) *warrenv1.Reason {
	details := &warrenv1.CertificateReason{Host: host, Ca: s.ca, Secret: s.secret}
	r := &warrenv1.Reason{
		Code:    warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_FAILED,
		Details: &warrenv1.Reason_Certificate{Certificate: details},
		Text:    reason.Clip(err.Error()),
	}
	var problem acme.Problem
	var network *url.Error
	var write *writeError
	var accountKey accountKeyError
	switch {
	case s.secret != "":
		r.Code = warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_SECRET
	case errors.As(err, &problem):
		_, checked := problem.Resource.(acme.Authorization)
		if len(problem.Subproblems) > 0 { // the problem itself says only that there are several
			problem = problem.Subproblems[0].Problem
		}
		// When a CA refuses an account or a request, it uses the same errors as for a failed check.
		if code, ok := codes[problem.Type]; ok && (checked || code != warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_OTHER_SERVER) {
			r.Code = code
		}
		if errors.As(err, &accountKey) {
			r.Code = warrenv1.ReasonCode_REASON_CODE_CA_ACCOUNT_KEY
		}
		if problem.Detail != "" {
			r.Text = reason.Clip(problem.Detail)
		}
		// Boulder, the software of Let's Encrypt, begins these texts with the address.
		if address, _, ok := strings.Cut(problem.Detail, ": "); ok {
			if _, err := netip.ParseAddr(address); err == nil {
				details.Address = address
			}
		}
	case errors.As(err, &accountKey):
		r.Code = warrenv1.ReasonCode_REASON_CODE_CA_ACCOUNT_KEY
	case errors.As(err, &write): // the agent or the managers are not reachable, not the CA
	case errors.As(err, &network), errors.Is(err, context.DeadlineExceeded):
		r.Code = warrenv1.ReasonCode_REASON_CODE_CA_UNREACHABLE
	}
	return r
}
