package stackops

import (
	"context"
	"crypto/subtle"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Blobs keeps the encrypted archives of large files on the nodes. imageops.Handler implements it.
type Blobs interface {
	// KeepFiles makes an uploaded blob an image on its node. The function `store` writes the value
	// that refers to the blob, and must pass its transaction to the function that it receives. KeepFiles
	// then waits some time for a second copy.
	KeepFiles(ctx context.Context, files *warrenv1.PackedFiles, store func(checkSpace func(state.Snapshot, *state.Transaction) error) error) (
		*warrenv1.UploadStackValueResponse, error)
	// FilesLost reports whether it is certain that no ready node has the blob.
	FilesLost(files *warrenv1.PackedFiles) bool
}

// filesValue identifies the content of a file or a folder, however it is packed.
type filesValue struct {
	stack  string
	sha256 []byte
	blobs  Blobs
	// checkSpace is set for an upload with a blob.
	checkSpace func(state.Snapshot, *state.Transaction) error
}

// isIn reports whether the stored value of a secret has these files. A value whose blob is lost does
// not, so the client sends the files again.
func (f *filesValue) isIn(content []byte) bool {
	packed := new(warrenv1.PackedFiles)
	return f != nil && proto.Unmarshal(content, packed) == nil && packed.GetStack() == f.stack &&
		subtle.ConstantTimeCompare(packed.GetSha256(), f.sha256) == 1 && !lost(f.blobs, packed)
}

func lost(blobs Blobs, packed *warrenv1.PackedFiles) bool {
	return packed.GetBlobDigest() != "" && blobs != nil && blobs.FilesLost(packed)
}

// packedFiles returns the files in the value of a secret, or nil if the secret has another kind.
func packedFiles(secretID string, content []byte) *warrenv1.PackedFiles {
	packed := new(warrenv1.PackedFiles)
	if !strings.HasPrefix(secretID, specs.SecretID(specs.FilesKind, "")) || proto.Unmarshal(content, packed) != nil {
		return nil
	}
	return packed
}

// storedValue is like newStackValue, for a value from the state.
func (p *stackPlan) storedValue(index int, secretID string, content []byte) stackValue {
	v := newStackValue(index, content)
	if packed := packedFiles(secretID, content); packed != nil {
		v.files = &filesValue{stack: packed.GetStack(), sha256: packed.GetSha256(), blobs: p.handler.Blobs}
	}
	return v
}

// warnOfLostFiles adds a warning if a rollback returns to files that no node can provide.
func (p *stackPlan) warnOfLostFiles(secretID string, content []byte) {
	if lost(p.handler.Blobs, packedFiles(secretID, content)) {
		p.warnings = append(p.warnings, fmt.Sprintf("no ready node has %s of deploy %d: tasks wait until such a node "+
			"returns, or until you deploy the files again", p.before.Secret(secretID).GetSpec().GetLabels()[specs.FilesPathLabel], p.rollbackOf))
	}
}

// planFiles gives the content of a path beside the Compose files to a secret, and returns the name of
// the secret. FilesPlan explains the parameters. It must be called before predict, and only once
// for each path.
func (p *stackPlan) planFiles(ctx context.Context, path string, owners bool, mountPoints []string) (string, error) {
	stack := p.deployment.stack
	name := specs.FilesName(stack, path)
	id := specs.SecretID(specs.FilesKind, name)
	existing := p.before.Secret(id)
	if existing != nil && !requests.InStack(existing.GetSpec(), stack) {
		return "", refusal.NotPossible("the name for the files of %s is taken, and %s: choose another path", path, ownedBy(existing.GetSpec()))
	}
	plan := &warrenv1.FilesPlan{Path: path, Name: name, Owners: owners, MountPoints: mountPoints}
	value := &filesValue{stack: stack, sha256: p.digests[path], blobs: p.handler.Blobs}
	p.files = append(p.files, plan)
	if value.sha256 == nil && existing != nil {
		// Assume that the files are the same. The user may lack the right to change them.
		content, err := p.handler.Authority.OpenSecret(p.before, id, specs.CurrentVersion(existing).GetNumber())
		stored := packedFiles(id, content)
		plan.Missing, plan.SizeBytes, plan.Count = true, stored.GetSizeBytes(), stored.GetCount()
		return p.keepFiles(path), err
	}
	spec := &warrenv1.SecretSpec{Kind: specs.FilesKind, Name: name, Labels: p.labelled(map[string]string{specs.FilesPathLabel: path})}
	earlier := len(p.unstored)
	version, err := p.planSecret(ctx, existing, spec, stackValue{files: value})
	if err != nil {
		return "", err
	}
	plan.Missing = slices.ContainsFunc(p.unstored[earlier:], func(v unstoredValue) bool { return v.content == nil })
	p.content.Secrets = append(p.content.Secrets, &warrenv1.StackSecret{Spec: spec, Version: version})
	return name, nil
}

// keepFiles is like planFiles, but keeps the content that the path has in the cluster. It returns ""
// if there is none.
func (p *stackPlan) keepFiles(path string) string {
	name := specs.FilesName(p.deployment.stack, path)
	secret := p.before.Secret(specs.SecretID(specs.FilesKind, name))
	if !requests.InStack(secret.GetSpec(), p.deployment.stack) {
		return ""
	}
	kept := &warrenv1.StackSecret{Spec: secret.GetSpec(), Version: specs.CurrentVersion(secret).GetNumber()}
	p.content.Secrets = append(p.content.Secrets, kept)
	return name
}

// incomplete reports whether the client must send values or files before the deploy can be written.
func (p *stackPlan) incomplete() bool {
	return len(p.missingValues()) > 0 || slices.ContainsFunc(p.files, (*warrenv1.FilesPlan).GetMissing)
}

// WithFileSizes returns a copy of a deploy's content in which sent files have their sizes. The function
// `open` decrypts a secret.
func WithFileSizes(s state.Snapshot, open func(state.Snapshot, string, uint64) ([]byte, error), spec *warrenv1.StackSpec) *warrenv1.StackSpec {
	spec = proto.CloneOf(spec)
	for _, secret := range spec.GetSecrets() {
		if secret.GetSpec().GetKind() != specs.FilesKind {
			continue
		}
		if content, err := open(s, secretIDOf(secret), secret.GetVersion()); err == nil { // otherwise the size is unknown
			secret.SizeBytes = new(packedFiles(secretIDOf(secret), content).GetSizeBytes())
		}
	}
	return spec
}
