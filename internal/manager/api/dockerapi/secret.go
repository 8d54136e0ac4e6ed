package dockerapi

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// valueKind answers the requests about secrets, or those about configs. In Docker's API, both have the
// same fields, except that only the data of configs can be read.
type valueKind warrenv1.SecretKind

const (
	secretKind = valueKind(warrenv1.SecretKind_SECRET_KIND_SECRET)
	configKind = valueKind(warrenv1.SecretKind_SECRET_KIND_CONFIG)
)

func (k valueKind) String() string { return specs.SecretKindName(warrenv1.SecretKind(k)) }

func (k valueKind) all(ctx context.Context, h *Handler) ([]named[*warrenv1.Secret], error) {
	entries, err := rpc.All(ctx, h.calls.secrets.ListSecrets, func(token string) *warrenv1.ListSecretsRequest {
		return &warrenv1.ListSecretsRequest{Kind: warrenv1.SecretKind(k), PageToken: token}
	}, (*warrenv1.ListSecretsResponse).GetSecrets)
	var all []named[*warrenv1.Secret]
	for _, e := range entries {
		all = append(all, k.named(e.GetSecret()))
	}
	return all, err
}

func (k valueKind) named(s *warrenv1.Secret) named[*warrenv1.Secret] {
	name := s.GetSpec().GetName()
	return named[*warrenv1.Secret]{objectID(k.String(), name, s.GetMeta()), name, s}
}

func (k valueKind) find(ctx context.Context, h *Handler, ref string) (named[*warrenv1.Secret], error) {
	all, err := k.all(ctx, h)
	if err != nil {
		return named[*warrenv1.Secret]{}, err
	}
	found, err := find(k.String(), ref, all)
	return k.named(found), err
}

// toDocker converts a secret or a config. The type Config has the same fields as Secret.
func (k valueKind) toDocker(s named[*warrenv1.Secret], data []byte) swarm.Config {
	spec := s.object.GetSpec()
	to := swarm.Config{ID: s.id, Meta: meta(s.object.GetMeta()), Spec: swarm.ConfigSpec{Annotations: swarm.Annotations{Name: s.name, Labels: orEmpty(spec.GetLabels())}, Data: data}}
	if spec.GetTemplate() {
		to.Spec.Templating = &swarm.Driver{Name: "golang"}
	}
	return to
}

func (k valueKind) list(h *Handler) answer {
	return func(r *http.Request) (any, error) {
		f, err := readFilters(r, "name", "names", "id", "label")
		if err != nil {
			return nil, err
		}
		all, err := k.all(r.Context(), h)
		found := []swarm.Config{}
		if forbidden(err) { // the caller may only deploy a stack, and the deploy finds out whether these exist
			for _, name := range append(f["name"], f["names"]...) {
				found = append(found, k.toDocker(k.named(&warrenv1.Secret{Spec: &warrenv1.SecretSpec{Name: name}}), nil))
			}
			return found, nil
		}
		if err != nil {
			return nil, err
		}
		for _, s := range all {
			if !f.prefix("name", s.name) || !f.has("names", s.name) || !f.prefix("id", s.id) || !f.labels("label", s.object.GetSpec().GetLabels()) {
				continue
			}
			data, err := k.read(r.Context(), h, s.name)
			if err != nil {
				return nil, err
			}
			found = append(found, k.toDocker(s, data))
		}
		return found, nil
	}
}

// read returns the data of a config, and nothing for a secret, or for a task that may not see it.
func (k valueKind) read(ctx context.Context, h *Handler, name string) ([]byte, error) {
	if k == secretKind || isLimited(ctx) {
		return nil, nil
	}
	res, err := h.calls.secrets.ReadConfig(ctx, &warrenv1.ReadConfigRequest{Name: name})
	return res.GetValue(), err
}

func (k valueKind) inspect(h *Handler) answer {
	return func(r *http.Request) (any, error) {
		s, err := k.find(r.Context(), h, r.PathValue("id"))
		if forbidden(err) { // the caller may only deploy a stack: its programs then create the secret
			return nil, problem(http.StatusNotFound, "%s %s not found", k, r.PathValue("id"))
		}
		if err != nil {
			return nil, err
		}
		data, err := k.read(r.Context(), h, s.name)
		return k.toDocker(s, data), err
	}
}

func (k valueKind) create(h *Handler) answer {
	return func(r *http.Request) (any, error) {
		var given swarm.SecretSpec
		if err := readJSON(r, &given); err != nil {
			return nil, err
		}
		if given.Driver != nil {
			return nil, problem(http.StatusBadRequest, "Warren has no drivers for secrets")
		}
		spec := &warrenv1.SecretSpec{Kind: warrenv1.SecretKind(k), Name: given.Name, Labels: orNone(given.Labels), Template: given.Templating != nil}
		if stack := stackOf(given.Labels); stack != "" {
			return k.deploy(r.Context(), h, stack, spec, given.Data)
		}
		res, err := h.calls.secrets.CreateSecret(r.Context(), &warrenv1.CreateSecretRequest{Spec: spec, Value: given.Data})
		if err != nil {
			return nil, err
		}
		return created{swarm.SecretCreateResponse{ID: k.named(res.GetSecret()).id}}, nil
	}
}

// deploy creates a secret of a stack.
func (k valueKind) deploy(ctx context.Context, h *Handler, stack string, spec *warrenv1.SecretSpec, value []byte) (any, error) {
	if _, err := k.find(ctx, h, spec.GetName()); err == nil {
		return nil, problem(http.StatusConflict, "rpc error: code = AlreadyExists desc = %s %s already exists", k, spec.GetName())
	} else if !forbidden(err) && statusOf(err) != http.StatusNotFound {
		return nil, err
	}
	if _, err := h.deployPart(ctx, stack, &warrenv1.DeployStackRequest{Spec: &warrenv1.StackSpec{Secrets: []*warrenv1.StackSecret{{Spec: spec}}}, SecretValues: [][]byte{value}}); err != nil {
		return nil, err
	}
	s, err := k.find(ctx, h, spec.GetName())
	if forbidden(err) {
		s, err = k.named(&warrenv1.Secret{Spec: spec}), nil
	}
	return created{swarm.SecretCreateResponse{ID: s.id}}, err
}

// update changes the labels and the value. Docker refuses a new value, so `docker stack deploy` fails
// there if a file has changed. The managers do nothing if the value is the same.
func (k valueKind) update(h *Handler) answer {
	return func(r *http.Request) (any, error) {
		version, err := readVersion(r, k.String())
		if err != nil {
			return nil, err
		}
		var given swarm.SecretSpec
		if err := readJSON(r, &given); err != nil {
			return nil, err
		}
		s, err := k.find(r.Context(), h, r.PathValue("id"))
		if err != nil {
			return nil, err
		}
		if version != s.object.GetMeta().GetVersion() {
			return nil, problem(http.StatusInternalServerError, "rpc error: code = Unknown desc = update out of sequence")
		}
		if stack := stackOf(given.Labels); stack != "" && stack == stackOf(s.object.GetSpec().GetLabels()) && len(given.Data) > 0 {
			spec := proto.CloneOf(s.object.GetSpec())
			spec.Labels = given.Labels
			_, err := h.deployPart(r.Context(), stack, &warrenv1.DeployStackRequest{Spec: &warrenv1.StackSpec{Secrets: []*warrenv1.StackSecret{{Spec: spec}}}, SecretValues: [][]byte{given.Data}})
			return nil, err
		}
		request := &warrenv1.UpdateSecretRequest{Kind: warrenv1.SecretKind(k), Name: s.name, Labels: &warrenv1.SecretLabels{Labels: orNone(given.Labels)}}
		if len(given.Data) > 0 {
			request.Value = given.Data
		}
		_, err = h.calls.secrets.UpdateSecret(r.Context(), request)
		return nil, err
	}
}

func (k valueKind) remove(h *Handler) answer {
	return func(r *http.Request) (any, error) {
		s, err := k.find(r.Context(), h, r.PathValue("id"))
		if err != nil {
			return nil, err
		}
		err = h.afterRemovals(r.Context(), func() error {
			_, err := h.calls.secrets.DeleteSecret(r.Context(), &warrenv1.DeleteSecretRequest{Kind: warrenv1.SecretKind(k), Name: s.name})
			return err
		})
		if err == nil {
			h.endStack(r.Context(), stackOf(s.object.GetSpec().GetLabels()))
		}
		return noContent{}, err
	}
}
