package contexts

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
)

// Docker returns a file for `docker context import`, which lets the docker command call the first
// manager of the context. The format is that of docker/cli (cli/context/store/store.go).
func (c *Context) Docker(name string) ([]byte, error) {
	type endpoint struct {
		Host          string
		SkipTLSVerify bool
	}
	about, err := json.Marshal(struct {
		Name      string
		Metadata  struct{ Description string }
		Endpoints map[string]endpoint
	}{
		Name: name, Metadata: struct{ Description string }{"Warren cluster " + c.ClusterName + ", as " + c.Identity().Name},
		Endpoints: map[string]endpoint{"docker": {Host: "tcp://" + c.Managers[0]}},
	})
	if err != nil {
		return nil, fmt.Errorf("encode the context: %w", err)
	}
	credentials, err := c.Credentials.Encode()
	if err != nil {
		return nil, err
	}
	var key, certificate, roots []byte
	for block, rest := pem.Decode(credentials); block != nil; block, rest = pem.Decode(rest) {
		switch text := pem.EncodeToMemory(block); {
		case key == nil: // the order is that of pki.Credentials.Encode
			key = text
		case certificate == nil:
			certificate = text
		default:
			roots = slices.Concat(roots, text)
		}
	}
	var out bytes.Buffer
	files := tar.NewWriter(&out)
	for _, file := range []struct {
		name string
		text []byte
	}{
		{"meta.json", about}, {"tls/docker/ca.pem", roots}, {"tls/docker/cert.pem", certificate}, {"tls/docker/key.pem", key},
	} {
		err := files.WriteHeader(&tar.Header{Name: file.name, Mode: 0o600, Size: int64(len(file.text))})
		if err == nil {
			_, err = files.Write(file.text)
		}
		if err != nil {
			return nil, fmt.Errorf("encode the context: %w", err)
		}
	}
	if err := errors.Join(files.Close()); err != nil {
		return nil, fmt.Errorf("encode the context: %w", err)
	}
	return out.Bytes(), nil
}
