package gitops

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"path"
	"strings"

	"filippo.io/age"
	"filippo.io/age/agessh"
	"filippo.io/age/armor"

	"github.com/cuemby/warren/internal/gitsource"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The purposes of a stack's keys. Users have stored the public keys, so these texts must never change.
func sshPurpose(stack, url string) string   { return "warren git ssh\x00" + stack + "\x00" + url }
func tokenPurpose(stack, url string) string { return "warren git token\x00" + stack + "\x00" + url }
func agePurpose(stack string) string        { return "warren git age\x00" + stack }

var errNoKey = refusal.NotPossible("this manager does not have the cluster's key")

// GetStackKeys implements warrenv1connect.GitServiceHandler.
func (h *Handler) GetStackKeys(_ context.Context, req *warrenv1.GetStackKeysRequest) (*warrenv1.GetStackKeysResponse, error) {
	name := req.GetStack()
	remote, err := h.remote(name, h.Store.Snapshot().Stack(name).GetFollow(), nil)
	if err != nil {
		return nil, err
	}
	return &warrenv1.GetStackKeysResponse{
		Recipient: gitsource.PublicKey(h.ageSeed(name), "warren-secrets-"+name), DeployKey: deployKey(name, remote),
	}, nil
}

// ageSeed returns the private key for a stack's encrypted files. Call it only after `remote`, which
// checks that the manager has the cluster's key.
func (h *Handler) ageSeed(stack string) []byte {
	key, _ := h.Authority.ClusterKey()
	return key.Derive(agePurpose(stack))
}

func deployKey(stack string, remote gitsource.Remote) string {
	if remote.Seed == nil {
		return ""
	}
	return gitsource.PublicKey(remote.Seed, "warren-"+stack)
}

// credentials returns the encrypted token for new settings. For the same URL, the stored token and host
// key are the defaults. It writes the host key to f.
func (h *Handler) credentials(s state.Snapshot, stack string, f *warrenv1.StackFollow, token string) (sealed []byte, err error) {
	key, ok := h.Authority.ClusterKey()
	if !ok {
		return nil, errNoKey
	}
	url, before := f.GetSource().GetUrl(), s.Stack(stack).GetFollow().GetSource()
	if url == before.GetUrl() {
		sealed, f.Source.HostKey = s.Authority().GetSealedGitTokens()[stack], cmp.Or(f.GetSource().GetHostKey(), before.GetHostKey())
	}
	if token != "" {
		return key.Seal(tokenPurpose(stack, url), []byte(token))
	}
	return sealed, nil
}

// remote returns a stack's repository with its credentials. `sealed` is its encrypted token, or nil.
func (h *Handler) remote(stack string, f *warrenv1.StackFollow, sealed []byte) (gitsource.Remote, error) {
	r := gitsource.Remote{URL: f.GetSource().GetUrl(), HostKey: f.GetSource().GetHostKey(), CAs: h.Store.TrustedCAs()}
	switch key, ok := h.Authority.ClusterKey(); {
	case !ok:
		return r, errNoKey
	case gitsource.IsSSH(r.URL):
		r.Seed = key.Derive(sshPurpose(stack, r.URL))
	case len(sealed) > 0:
		token, err := key.Open(tokenPurpose(stack, r.URL), sealed)
		r.Token = string(token)
		return r, err
	}
	return r, nil
}

// maxEncrypted limits an encrypted file. The largest config needs 1.4 MB in age's text format.
const maxEncrypted = 2 << 20

// decryptFiles copies the archive of a commit, and replaces each file NAME.age by the decrypted file NAME.
func decryptFiles(to io.Writer, from io.Reader, stack string, seed []byte) error {
	identity, err := agessh.NewEd25519Identity(ed25519.NewKeyFromSeed(seed))
	if err != nil {
		return err
	}
	in, out := tar.NewReader(from), tar.NewWriter(to)
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return out.Close()
		} else if err != nil {
			return err
		}
		var content io.Reader = in
		name, encrypted := strings.CutSuffix(h.Name, ".age")
		if encrypted && h.Typeflag == tar.TypeReg && strings.TrimLeft(path.Base(h.Name), ".") != "age" {
			plain, err := decrypt(io.LimitReader(in, maxEncrypted), identity)
			h, content = &tar.Header{Name: name, Mode: h.Mode, Size: int64(len(plain))}, strings.NewReader(plain)
			if err != nil {
				h = gitsource.Lacking(name, "cannot be decrypted: create its .age file again with `warrenctl stack encrypt "+stack+" FILE`")
			}
		}
		if err := out.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.CopyN(out, content, h.Size); err != nil {
			return err
		}
	}
}

func decrypt(file io.Reader, identity age.Identity) (string, error) {
	buffered := bufio.NewReader(file)
	file = buffered
	if start, _ := buffered.Peek(4); string(start) != "age-" { // the start of the binary format
		file = armor.NewReader(buffered)
	}
	plain, err := age.Decrypt(file, identity)
	if err != nil {
		return "", err
	}
	content, err := io.ReadAll(plain)
	return string(content), err
}
