package routeops

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// certificatesTimeout limits how long a user waits for the state of the certificates.
	certificatesTimeout = 3 * time.Second
	// renewTimeout limits how long a user waits for a new certificate. Public CAs need some
	// seconds, but with DNS-01, the new record must first reach all servers of the domain.
	renewTimeout = 10 * time.Minute
	// newCATimeout limits how long a user waits for a new internal CA. warren-ingress creates it at
	// once, unless no route needs it.
	newCATimeout = 10 * time.Second
)

// Handler shows the routes of the cluster and manages their certificates.
type Handler struct {
	Store     *state.Store
	Write     requests.Writer
	Authority *authority.Authority
	Exchange  *relay.Exchange
}

var _ warrenv1connect.RouteServiceHandler = (*Handler)(nil)

// ListRoutes implements warrenv1connect.RouteServiceHandler.
func (h *Handler) ListRoutes(ctx context.Context, req *warrenv1.ListRoutesRequest) (*warrenv1.ListRoutesResponse, error) {
	s := h.Store.Snapshot()
	seen := scope.Of(ctx, s)
	services := slices.DeleteFunc(slices.Collect(s.Services()), func(o *warrenv1.Service) bool { return !seen.Has(o.GetSpec()) })
	if ref := req.GetService(); ref != "" {
		service, err := requests.FindService(s, ref)
		if err != nil {
			return nil, err
		}
		services = []*warrenv1.Service{service}
	}
	res := &warrenv1.ListRoutesResponse{}
	for n := range netconfig.IngressNodes(s) {
		if requests.NotReady(n) == "" {
			res.Nodes = append(res.Nodes, n.GetFacts().GetHostname())
		}
	}
	slices.Sort(res.Nodes)
	problem := ingressProblem(s, seen)
	if problem != "" {
		res.Notices = append(res.Notices, problem)
		problem = noRequests
	}
	certificates, err := h.certificates(ctx, s, services)
	if err != nil {
		res.Notices = append(res.Notices, "the state of the certificates is unknown: "+err.Error())
	}
	if notice := admission.IngressNotice(s); notice != "" && problem == "" && !seen.Limited {
		res.Notices = append(res.Notices, notice)
	}
	judge := condition.New(s, time.Now())
	for _, service := range services {
		for _, r := range service.GetSpec().GetRoutes() {
			entry := &warrenv1.RouteEntry{
				Route: r, ServiceId: service.GetMeta().GetId(), ServiceName: service.GetSpec().GetName(), Serving: servingRoute(s, service, r),
			}
			if r.GetRedirect() == nil {
				entry.Maintenance = netconfig.MaintenanceWithoutPage(service)
			}
			if specs.NeedsCertificate(r) {
				entry.Certificate = certificates[r.GetHost()]
			}
			entry.Problem = cmp.Or(problem, routeProblem(service, entry, time.Now()), judge.RouteProblem(service, r))
			res.Routes = append(res.Routes, entry)
		}
	}
	if dashboard := netconfig.Dashboard(s); dashboard != nil && req.GetService() == "" && !seen.Limited {
		entry := &warrenv1.RouteEntry{
			Route: dashboard.GetRoutes()[0], ServiceName: dashboard.GetServiceName(), Serving: uint32(len(dashboard.GetGroups()[0].GetTasks())), //nolint:gosec // at most seven managers
		}
		entry.Certificate = certificates[entry.GetRoute().GetHost()]
		entry.Problem = cmp.Or(problem, routeProblem(nil, entry, time.Now()))
		res.Routes = append(res.Routes, entry)
	}
	slices.SortFunc(res.Routes, func(a, b *warrenv1.RouteEntry) int {
		return cmp.Or(cmp.Compare(a.GetRoute().GetHost(), b.GetRoute().GetHost()), cmp.Compare(a.GetRoute().GetPath(), b.GetRoute().GetPath()))
	})
	return res, nil
}

// certificates asks the node that manages the certificates for their state, and returns it by host.
// It asks only if a route of the services, or the dashboard, needs a certificate.
func (h *Handler) certificates(ctx context.Context, s state.Snapshot, services []*warrenv1.Service) (map[string]*warrenv1.CertificateState, error) {
	node := netconfig.CertificateNode(s)
	needed := s.Cluster().GetSpec().GetDashboard() != nil || slices.ContainsFunc(services, func(service *warrenv1.Service) bool {
		return slices.ContainsFunc(service.GetSpec().GetRoutes(), specs.NeedsCertificate)
	})
	if node == nil || !needed {
		return nil, nil
	}
	found := map[string]*warrenv1.CertificateState{}
	ask := &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Certificates{Certificates: &warrenv1.CertificatesPurpose{}}}
	err := h.ask(ctx, node, certificatesTimeout, ask, func(c *warrenv1.CertificateState) { found[c.GetHost()] = c })
	return found, err
}

// ask sends a request to the node that manages the certificates, and calls the function `take` for
// each certificate in the answer. The returned error names the node.
func (h *Handler) ask(ctx context.Context, node *warrenv1.Node, atMost time.Duration, ask *warrenv1.OpenStream, take func(*warrenv1.CertificateState)) error {
	name := requests.NodeName(node)
	if problem := requests.NotReady(node); problem != "" {
		return refusal.Errorf(refusal.Away, "%s, which manages the certificates, does not answer: %s", name, problem)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, atMost, requests.ErrNoAnswer)
	defer cancel()
	err := requests.AskAgent(ctx, h.Exchange, node, ask, func(m *warrenv1.RelayRequest) {
		for _, c := range m.GetCertificates().GetCertificates() {
			take(c)
		}
	})
	answer := new(relay.AgentError)
	switch {
	case err == nil:
		return nil
	case errors.As(err, &answer):
		return refusal.Errorf(refusal.NotPossibleNow, "%s: %s", name, answer.Reason)
	case errors.Is(err, requests.ErrNoAnswer):
		return refusal.Errorf(refusal.Late, "%s did not answer within %v", name, atMost)
	}
	return refusal.Errorf(refusal.Away, "%s: %v", name, err)
}

// RenewCertificate implements warrenv1connect.RouteServiceHandler.
func (h *Handler) RenewCertificate(ctx context.Context, req *warrenv1.RenewCertificateRequest) (*warrenv1.RenewCertificateResponse, error) {
	s, host := h.Store.Snapshot(), strings.ToLower(req.GetHost())
	if err := renewable(s, host); err != nil {
		return nil, err
	}
	node := netconfig.CertificateNode(s)
	if node == nil {
		return nil, refusal.NotPossible("%s", admission.IngressProblem(s))
	}
	var renewed *warrenv1.CertificateState
	ask := &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_RenewCertificate{RenewCertificate: &warrenv1.RenewCertificatePurpose{Host: host, Revoke: req.GetRevoke()}}}
	if err := h.ask(ctx, node, renewTimeout, ask, func(c *warrenv1.CertificateState) { renewed = c }); err != nil {
		return nil, err
	}
	if renewed == nil {
		return nil, refusal.Errorf(refusal.Away, "%s ended the call without an answer: `warrenctl route ls` shows the certificate", requests.NodeName(node))
	}
	return &warrenv1.RenewCertificateResponse{Certificate: renewed}, nil
}

// renewable returns an error if Warren does not obtain a certificate for the host.
func renewable(s state.Snapshot, host string) error {
	found, secret := host != "" && host == s.Cluster().GetSpec().GetDashboard().GetHost(), ""
	for service := range s.Services() {
		for _, r := range service.GetSpec().GetRoutes() {
			if r.GetHost() == host && specs.NeedsCertificate(r) {
				found, secret = true, cmp.Or(secret, r.GetCertificateSecret())
			}
		}
	}
	switch {
	case !found:
		return refusal.NotFound("no route with HTTPS has the host name %s: `warrenctl route ls` lists the routes", host)
	case secret != "":
		return refusal.NotPossible("the certificate of %s is from the secret %s: replace it with `warrenctl secret update %[2]s FILE`", host, secret)
	}
	return nil
}

// internalCertificate returns the shared file with the certificate of the internal CA, or nil.
func internalCertificate(s state.Snapshot) *warrenv1.Secret {
	return s.Secret(specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SHARED_FILE, requests.InternalCertificate))
}

var errNoInternalCA = refusal.NotFound("the cluster has no internal CA yet: a node with warren-ingress creates it for the first route that needs it, such as one with the host name shop.internal")

// RotateInternalCA implements warrenv1connect.RouteServiceHandler.
func (h *Handler) RotateInternalCA(ctx context.Context, _ *warrenv1.RotateInternalCARequest) (*warrenv1.RotateInternalCAResponse, error) {
	var old *warrenv1.Secret
	_, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		old = internalCertificate(s)
		if !requests.DeleteInternalCA(s, t) {
			return errNoInternalCA
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, newCATimeout)
	defer cancel()
	for {
		changed, s := h.Store.Changed(), h.Store.Snapshot()
		if now := internalCertificate(s); now == old { // a dry run
			return &warrenv1.RotateInternalCAResponse{}, nil
		} else if now != nil {
			ca, err := h.GetInternalCA(ctx, nil)
			return &warrenv1.RotateInternalCAResponse{Certificate: ca.GetCertificate()}, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return &warrenv1.RotateInternalCAResponse{}, nil
		}
	}
}

// GetInternalCA implements warrenv1connect.RouteServiceHandler.
func (h *Handler) GetInternalCA(context.Context, *warrenv1.GetInternalCARequest) (*warrenv1.GetInternalCAResponse, error) {
	s := h.Store.Snapshot()
	file := internalCertificate(s)
	if file == nil {
		return nil, errNoInternalCA
	}
	certificate, err := h.Authority.OpenSecret(s, file.GetMeta().GetId(), specs.CurrentVersion(file).GetNumber())
	if err != nil {
		return nil, err
	}
	return &warrenv1.GetInternalCAResponse{Certificate: string(certificate)}, nil
}
