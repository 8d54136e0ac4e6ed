package stackops

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/secretops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxPlannedBytes limits the values in the transaction of a deploy. Raft replicates a transaction as
// one entry, which must reach the other managers within two seconds. So if a deploy has more new
// values, each of them is uploaded first, with a transaction of its own.
const maxPlannedBytes = 512 << 10

// uploadMargin is the time between the last use of an uploaded value and its deletion. It is much
// longer than a write can take, so the retention loop never deletes a value that a deploy uses at the
// same time.
const uploadMargin = 10 * time.Minute

// stackValue is the value that a deploy gives to a secret or a config.
type stackValue struct {
	index  int // in the field `secrets` of the stack's spec
	sha256 [sha256.Size]byte
	size   int
	// content is nil if the client has sent only the digest.
	content []byte
	// files is set for the files from beside a Compose file. The same files can be packed in many ways.
	files *filesValue
}

func newStackValue(index int, content []byte) stackValue {
	return stackValue{index: index, sha256: sha256.Sum256(content), size: len(content), content: content}
}

// is reports whether v is the value with this content.
func (v stackValue) is(content []byte) bool {
	digest := sha256.Sum256(content)
	return len(content) == v.size && subtle.ConstantTimeCompare(digest[:], v.sha256[:]) == 1 || v.files.isIn(content)
}

// stackValues returns the values in a request, or their digests.
func stackValues(m *warrenv1.DeployStackRequest) ([]stackValue, error) {
	secrets, contents, digests := len(m.GetSpec().GetSecrets()), m.GetSecretValues(), m.GetValueDigests()
	switch {
	case len(digests) > 0 && len(contents) > 0:
		return nil, refusal.InvalidField("value_digests", "cannot be combined with secret_values")
	case len(digests) > 0 && len(digests) != secrets:
		return nil, refusal.InvalidField("value_digests", fmt.Sprintf("must have one digest for each of spec.secrets: there are %d digests for %d secrets", len(digests), secrets))
	case len(digests) == 0 && len(contents) != secrets:
		return nil, refusal.InvalidField("secret_values", fmt.Sprintf("must have one value for each of spec.secrets: there are %d values for %d secrets", len(contents), secrets))
	}
	values := make([]stackValue, 0, secrets)
	for i, content := range contents {
		values = append(values, newStackValue(i, content))
	}
	for i, d := range digests {
		values = append(values, stackValue{index: i, sha256: [sha256.Size]byte(d.GetSha256()), size: int(d.GetSizeBytes())})
	}
	return values, nil
}

// UploadStackValue implements warrenv1connect.StackServiceHandler.
func (h *Handler) UploadStackValue(ctx context.Context, req *warrenv1.UploadStackValueRequest) (*warrenv1.UploadStackValueResponse, error) {
	spec := &warrenv1.SecretSpec{Kind: req.GetKind(), Name: req.GetName()}
	if spec.GetKind() == secretops.LoginKind {
		return nil, refusal.InvalidField("kind", "a stack cannot contain the login for a registry")
	}
	if err := secretops.CheckSize(spec.GetKind(), len(req.GetValue())); err != nil {
		return nil, err
	}
	if err := secretops.CompleteSpec(spec, nil); err != nil {
		return nil, err
	}
	if spec.GetKind() == specs.FilesKind {
		return h.uploadFiles(ctx, spec.GetName(), req.GetValue())
	}
	if err := h.upload(ctx, specs.SecretID(spec.GetKind(), spec.GetName()), newStackValue(0, req.GetValue())); err != nil {
		return nil, err
	}
	return &warrenv1.UploadStackValueResponse{}, nil
}

// upload stores a value, so that the next deploy can use it. It writes nothing if the value is
// already uploaded.
func (h *Handler) upload(ctx context.Context, secretID string, v stackValue) error {
	_, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		last := requests.LastVersion(s, secretID)
		if _, uploaded, err := h.findUpload(s, secretID, last, v); err != nil || uploaded != nil {
			return err
		}
		if err := secretops.SealValue(h.Authority, t, secretID, requests.NextVersion(s, secretID, last), v.content); err != nil {
			return err
		}
		if v.files != nil && v.files.checkSpace != nil {
			return v.files.checkSpace(s, t)
		}
		return nil
	})
	return err
}

// findUpload returns an uploaded value that a deploy can use as the next version of a secret, and the
// number of this version. It returns nil if the value is not uploaded.
func (h *Handler) findUpload(s state.Snapshot, secretID string, last uint64, v stackValue) (uint64, *statev1.SecretData, error) {
	for number, data := range s.Uploads(secretID) {
		if number <= last || time.Since(data.GetMeta().GetCreatedAt().AsTime()) > state.UploadLife-uploadMargin {
			continue
		}
		content, err := h.Authority.OpenSecret(s, secretID, number)
		if err != nil {
			return 0, nil, err
		}
		if v.is(content) {
			return number, data, nil
		}
	}
	return 0, nil, nil
}

// unstoredValue is a new value that the transaction of a deploy does not contain. It must be uploaded
// before the deploy is written.
type unstoredValue struct {
	secretID string
	stackValue
}

// missingValues returns the indexes of the values that only the client has.
func (p *stackPlan) missingValues() (indexes []uint32) {
	for _, v := range p.unstored {
		if v.content == nil && v.files == nil {
			indexes = append(indexes, uint32(v.index)) //nolint:gosec // at most 1,000
		}
	}
	return indexes
}

// addValues calls addValue for each value, and returns the number of the last version.
func (p *stackPlan) addValues(ctx context.Context, secret *warrenv1.Secret, last uint64, values []stackValue) (_ uint64, err error) {
	for _, v := range values {
		if last, err = p.addValue(ctx, secret, last, v); err != nil {
			return 0, err
		}
	}
	return last, nil
}

// addValue adds a version with the value v to a secret that the transaction creates or updates. It
// returns the number of the version. `last` is the highest number that a version has had.
func (p *stackPlan) addValue(ctx context.Context, secret *warrenv1.Secret, last uint64, v stackValue) (uint64, error) {
	secretID := secret.GetMeta().GetId()
	number, uploaded, err := p.handler.findUpload(p.before, secretID, last, v)
	if err != nil {
		return 0, err
	}
	if uploaded != nil {
		p.transaction.Check(uploaded)
		if secret.GetSpec().GetTemplate() || p.before.SettingOf(secretID) != nil || v.files != nil { // see CheckValue
			if v.content, err = p.handler.Authority.OpenSecret(p.before, secretID, number); err != nil {
				return 0, err
			}
		}
	} else {
		number = requests.NextVersion(p.before, secretID, last)
		if v.content == nil {
			if v.content, err = p.storedContent(secretID, v); err != nil {
				return 0, err
			}
		}
		v.size = max(v.size, len(v.content)) // the digest of files comes without a size
		if p.plannedBytes += v.size; v.content == nil || p.plannedBytes > maxPlannedBytes {
			p.unstored = append(p.unstored, unstoredValue{secretID, v})
		} else if err := secretops.SealValue(p.handler.Authority, p.transaction, secretID, number, v.content); err != nil {
			return 0, err
		}
	}
	if v.content != nil { // otherwise the client repeats the request after it has uploaded the value
		if err := secretops.CheckValue(p.before, secret.GetSpec(), v.content); err != nil {
			return 0, err
		}
	}
	secret.Versions = append(secret.Versions, secretops.NewVersion(ctx, number, max(v.size, len(v.content))))
	p.newValues[specs.SecretVersion{ID: secretID, Version: number}] = v
	return number, nil
}

// storedContent returns the content of a value if one of the secret's versions has it, or nil. This is
// the case if the files of a stack return to an earlier content.
func (p *stackPlan) storedContent(secretID string, v stackValue) ([]byte, error) {
	for _, version := range p.before.Secret(secretID).GetVersions() {
		content, err := p.handler.Authority.OpenSecret(p.before, secretID, version.GetNumber())
		if err != nil || v.is(content) {
			return content, err
		}
	}
	return nil, nil
}

// valueOf returns the value that a version of a secret has after the deploy.
func (p *stackPlan) valueOf(secretID string, version uint64) (stackValue, error) {
	if v, isNew := p.newValues[specs.SecretVersion{ID: secretID, Version: version}]; isNew {
		return v, nil
	}
	content, err := p.handler.Authority.OpenSecret(p.before, secretID, version)
	return p.storedValue(0, secretID, content), err
}
