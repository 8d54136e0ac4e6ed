package localimage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"

	"github.com/distribution/reference"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// containerdSocket is containerd's default socket.
const containerdSocket = "/run/containerd/containerd.sock"

// findContainerd uses containerd's command ctr, which is part of every installation. It reads single
// blobs, so that only the missing ones are read.
func findContainerd(ctx context.Context, name string) (*Source, error) {
	if _, err := exec.LookPath("ctr"); err != nil {
		return nil, errAbsent
	}
	if os.Getenv("CONTAINERD_ADDRESS") == "" {
		if _, err := os.Stat(containerdSocket); errors.Is(err, os.ErrNotExist) {
			return nil, errAbsent
		}
	}
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return nil, err
	}
	full := reference.TagNameOnly(named).String()
	namespaces := []string{os.Getenv("CONTAINERD_NAMESPACE")}
	if namespaces[0] == "" {
		text, err := output(ctx, "ctr", "namespaces", "ls", "-q")
		if err != nil {
			return nil, err
		}
		namespaces = strings.Fields(string(text))
	}
	for _, namespace := range namespaces {
		// The names are those that the user has given: nerdctl writes full names, ctr any names.
		for _, has := range []string{full, name, "localhost/" + reference.FamiliarString(reference.TagNameOnly(named))} {
			text, err := output(ctx, "ctr", "--namespace", namespace, "images", "ls", "name=="+has)
			if err != nil {
				return nil, err
			}
			// The columns are REF, TYPE, DIGEST and others.
			lines := strings.Split(string(text), "\n")
			if len(lines) < 2 {
				continue
			}
			if columns := strings.Fields(lines[1]); len(columns) > 2 {
				return containerdImage(namespace, columns[0], columns[1], columns[2])
			}
		}
	}
	return nil, errAbsent
}

func containerdImage(namespace, name, mediaType, digest string) (*Source, error) {
	id, err := v1.NewHash(digest)
	if err != nil {
		return nil, fmt.Errorf("ctr: %w", err)
	}
	found := &Source{Store: Containerd, Name: name, ID: id}
	found.read = func(ctx context.Context, _ *scratch, _ Cluster, _ func(int64)) (files, error) {
		text, err := output(ctx, "ctr", "--namespace", namespace, "content", "ls", "-q")
		if err != nil {
			return nil, err
		}
		all := files{}
		for digest := range strings.FieldsSeq(string(text)) {
			if h, err := v1.NewHash(digest); err == nil {
				all[blobPath(h)] = containerdBlob(namespace, digest)
			}
		}
		index, err := json.Marshal(v1.IndexManifest{SchemaVersion: 2, Manifests: []v1.Descriptor{{MediaType: types.MediaType(mediaType), Digest: id}}})
		all["index.json"] = inMemory(index)
		return all, err
	}
	return found, nil
}

func containerdBlob(namespace, digest string) *file {
	return &file{size: -1, open: func(ctx context.Context, from int64) (io.ReadCloser, error) {
		content, err := start(ctx, "ctr", "--namespace", namespace, "content", "get", digest)
		if err != nil {
			return nil, err
		}
		if _, err := io.CopyN(io.Discard, content, from); err != nil {
			return nil, errors.Join(err, content.Close())
		}
		return content, nil
	}}
}
