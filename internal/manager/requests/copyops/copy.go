package copyops

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/crypto/bcrypt"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/backup/stacks"
	"github.com/cuemby/warren/internal/manager/requests/restoreops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stackcopy"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Handler makes copies of stacks.
type Handler struct {
	Store    *state.Store
	Sets     *sets.Store
	Runner   *stacks.Runner
	Restores *restoreops.Handler
}

// Copy answers a call of CopyStack.
func (h *Handler) Copy(ctx context.Context, req *warrenv1.CopyStackRequest, send func(*warrenv1.CopyStackResponse) error) error {
	s := h.Store.Snapshot()
	if req.GetNoData() && req.GetReplace() && s.Stack(req.GetCopy()).GetCopy().GetDataAt() != nil {
		return refusal.Errorf(refusal.Mistake, "--replace renews the data: for an empty copy, first run `warrenctl stack rm %s`", req.GetCopy())
	}
	if err := cmp.Or(admission.CheckFormatFor(s, req), checkCaller(ctx, s, req)); err != nil {
		return err
	}
	settings, password, err := settingsOf(s, req)
	if err := cmp.Or(err, stackcopy.New(s, req.GetCopy(), settings).CheckName(s, req.GetReplace())); err != nil {
		return err
	}
	forward := func(m *warrenv1.RestoreStackResponse) error {
		res := &warrenv1.CopyStackResponse{Restore: m}
		if m.GetDone() {
			res.Password = password
		}
		return send(res)
	}
	if req.GetBackup() != nil {
		if req.GetBackup().GetFrom() == nil && len(stackdata.Schedules(s, req.GetStack())) == 0 {
			return refusal.NotFound("stack %s has no backups: without --at and --backup, the copy gets its present data", req.GetStack())
		}
		b, err := h.Sets.Choose(ctx, req.GetStack(), req.GetBackup())
		if err != nil {
			return err
		}
		defer b.Close()
		return h.Restores.Copy(ctx, req, settings, restoreops.Stored(b), forward)
	}

	now, err := h.present(s, req.GetStack())
	if err != nil {
		return err
	}
	if req.GetDryRun() || req.GetNoData() || len(now.Record.GetParts()) == 0 {
		return h.Restores.Copy(ctx, req, settings, now, forward)
	}
	trial := proto.CloneOf(req) // a refusal must not cost a backup
	trial.DryRun = true
	if err := h.Restores.Copy(ctx, trial, settings, now, func(*warrenv1.RestoreStackResponse) error { return nil }); err != nil {
		return err
	}
	b, release, err := h.backUp(ctx, req.GetStack(), func(p *warrenv1.BackupProgress) {
		p = proto.CloneOf(p)
		p.Activity = "backing up " + req.GetStack() + ": " + p.GetActivity()
		_ = forward(&warrenv1.RestoreStackResponse{Progress: p}) // if the user has left, ctx ends
	})
	if err != nil {
		return err
	}
	defer release()
	return h.Restores.Copy(ctx, req, settings, restoreops.Stored(b), forward)
}

// checkCaller keeps the operators of a stack from taking names that others may need.
func checkCaller(ctx context.Context, s state.Snapshot, req *warrenv1.CopyStackRequest) error {
	who, name := caller.From(ctx), req.GetCopy()
	if !pki.IsStackUser(who.Role) || slices.Contains(s.User(who.Name).GetStacks(), name) || s.Stack(name).GetCopy().GetOriginal() == req.GetStack() {
		return nil
	}
	free := strings.HasPrefix(name, req.GetStack()+"-")
	for user := range s.Users() {
		free = free && !slices.Contains(user.GetStacks(), name)
	}
	if free {
		return nil
	}
	return refusal.Errorf(refusal.Forbidden, "user %s may not use the name %s: choose an unused one that begins with %s-, such as %[3]s-copy",
		who.Name, name, req.GetStack())
}

// settingsOf returns the settings that the copy has after a request, and its password if that is new and random.
func settingsOf(s state.Snapshot, req *warrenv1.CopyStackRequest) (settings *warrenv1.StackCopy, random string, err error) {
	settings = cmp.Or(proto.CloneOf(s.Stack(req.GetCopy()).GetCopy()), &warrenv1.StackCopy{})
	settings.Original, settings.Openings = req.GetStack(), cmp.Or(settings.GetOpenings(), &warrenv1.CopyOpenings{})
	if len(req.GetOpenings().GetRoutes()) > 0 {
		settings.Openings.Routes = nil
	}
	proto.Merge(settings.GetOpenings(), req.GetOpenings())
	routed := len(settings.GetOpenings().GetRoutes()) > 0
	if !routed && (req.GetPassword() != "" || req.GetOpenings().GetPublic()) {
		return nil, "", refusal.Errorf(refusal.Mistake, "--public and --password-file apply to routes: add --route")
	}
	if routed && req.GetPassword() == "" && settings.GetRouteUser() == "" {
		random = rand.Text()
	}
	if password := cmp.Or(req.GetPassword(), random); password != "" {
		hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.DefaultCost)
		if err != nil {
			return nil, "", fmt.Errorf("hash the password: %w", err)
		}
		settings.RouteUser = req.GetCopy() + ":" + string(hash)
	}
	return settings, random, nil
}
