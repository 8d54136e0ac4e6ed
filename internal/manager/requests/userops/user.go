package userops

import (
	"context"
	"crypto/subtle"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// defaultUserLife is the default lifetime of a user's certificates. It is longer than the lifetime
// of members' certificates: a person may be away for a long time, and a program renews its
// certificate only while the program is used.
const defaultUserLife = 365 * 24 * time.Hour

// Handler manages users.
type Handler struct {
	warrenv1connect.UnimplementedUserServiceHandler
	Store      *state.Store
	Write      requests.Writer
	Authority  *authority.Authority
	Membership requests.Membership
}

var _ warrenv1connect.UserServiceHandler = (*Handler)(nil)

// CreateUser implements warrenv1connect.UserServiceHandler.
func (h *Handler) CreateUser(ctx context.Context, req *warrenv1.CreateUserRequest) (*warrenv1.CreateUserResponse, error) {
	name, role, life := req.GetName(), req.GetRole(), defaultUserLife
	if pki.IsStackUser(role) != (len(req.GetStacks()) > 0) {
		return nil, refusal.InvalidField("stacks", "are needed for the roles of stacks, and only possible with them")
	}
	if err := requests.CheckUserName(name, role); err != nil {
		return nil, err
	}
	if asked := req.GetLife(); asked != nil {
		life = asked.AsDuration()
	}
	grant, err := h.Authority.IssueToUser(name, role, req.GetCertificate(), life, time.Now())
	if err != nil {
		return nil, err
	}
	s, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		if s.User(name) != nil {
			return refusal.Errorf(refusal.Exists, "user %s already exists: choose another name, or delete the user first with `warrenctl user rm %s`", name, name)
		}
		t.Create(&warrenv1.User{
			Meta: &warrenv1.Meta{Id: name}, Role: role, KeyDigest: grant.KeyDigest,
			CertificateExpiresAt: timestamppb.New(grant.Expires), Life: durationpb.New(life), Stacks: req.GetStacks(),
		})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &warrenv1.CreateUserResponse{
		User: s.User(name), Certificate: grant.Certificate, Roots: grant.Roots,
		Managers: h.Membership.Addrs(), ClusterId: grant.Identity.Cluster, ClusterName: s.Cluster().GetSpec().GetName(),
	}, nil
}

// ListUsers implements warrenv1connect.UserServiceHandler.
func (h *Handler) ListUsers(context.Context, *warrenv1.ListUsersRequest) (*warrenv1.ListUsersResponse, error) {
	return &warrenv1.ListUsersResponse{Users: slices.Collect(h.Store.Snapshot().Users())}, nil
}

// DeleteUser implements warrenv1connect.UserServiceHandler.
func (h *Handler) DeleteUser(ctx context.Context, req *warrenv1.DeleteUserRequest) (*warrenv1.DeleteUserResponse, error) {
	return requests.Decide(ctx, h.Write, req, remove)
}

func remove(s state.Snapshot, t *state.Transaction, _ requests.Call, req *warrenv1.DeleteUserRequest) (*warrenv1.DeleteUserResponse, error) {
	user := s.User(req.GetName())
	if user == nil || strings.HasPrefix(req.GetName(), specs.GitUserPrefix) {
		return nil, refusal.Errorf(refusal.Missing, "no user is named %q: list them with `warrenctl user ls`", req.GetName())
	}
	t.Delete(user)
	return &warrenv1.DeleteUserResponse{User: user}, nil
}

// Renew issues a new certificate for the same user name, role and key.
func (h *Handler) Renew(ctx context.Context, who caller.Caller, request *warrenv1.CertificateRequest) (*warrenv1.RenewResponse, error) {
	if who.Local || who.Subject != "" {
		return nil, refusal.Errorf(refusal.NotPossibleNow, "%s needs no certificate, so there is nothing to renew", who)
	}
	known := h.Store.Snapshot().User(who.Name)
	if known == nil {
		return nil, authority.ErrUserRemoved
	}
	grant, err := h.Authority.IssueToUser(who.Name, known.GetRole(), request, known.GetLife().AsDuration(), time.Now())
	if err != nil {
		return nil, err
	}
	_, err = h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		now := s.User(who.Name)
		if now == nil || now.GetRole() != known.GetRole() {
			return authority.ErrUserRemoved
		}
		if subtle.ConstantTimeCompare(now.GetKeyDigest(), grant.KeyDigest) != 1 {
			return refusal.Errorf(refusal.Forbidden, "the certificates of user %s must use the key that the user was created with: "+
				"for a new key, an administrator must delete the user and create it again", who.Name)
		}
		state.Update(t, now, func(after *warrenv1.User) { after.CertificateExpiresAt = timestamppb.New(grant.Expires) })
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("renew the certificate of user %s: %w", who.Name, err)
	}
	return &warrenv1.RenewResponse{
		Certificate: grant.Certificate, Roots: grant.Roots, Bridge: grant.Bridge, Managers: h.Membership.Addrs(),
	}, nil
}
