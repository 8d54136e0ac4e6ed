package contexts

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/cuemby/warren/internal/trust/pki"
)

// Context contains what is needed to connect to a cluster: addresses and the user's credentials.
type Context struct {
	// ClusterName is the name of the cluster.
	ClusterName string
	// Managers are the addresses (host:port) of the managers.
	Managers []string
	// Credentials identify the user, and contain the CA certificates that verify managers.
	Credentials *pki.Credentials
	// RefreshAfter is the time after which the managers' addresses must be requested again.
	// RenewAfter is the earliest time for the next try to renew the certificate.
	RefreshAfter, RenewAfter time.Time
}

// format is the value of the first field of every context file.
const format = "v1"

// maxBytes limits the size of a context file.
const maxBytes = 256 << 10

// file is the format of a context file. Cluster and user are information for people; the program
// reads both from the certificate.
type file struct {
	Context string `yaml:"warren-context"`
	Cluster struct {
		Name string `yaml:"name"`
		ID   string `yaml:"id"`
	} `yaml:"cluster"`
	User struct {
		Name string `yaml:"name"`
		Role string `yaml:"role"`
	} `yaml:"user"`
	Managers     []string  `yaml:"managers"`
	RefreshAfter time.Time `yaml:"refresh-after,omitempty"`
	RenewAfter   time.Time `yaml:"renew-after,omitempty"`
	// Credentials are the private key, the certificate and the CA certificates in PEM.
	Credentials string `yaml:"credentials"`
}

const heading = "# This file contains a private key: everybody who has it can act as this user. Use it with: warrenctl context import FILE\n"

// Identity returns the user's identity and cluster.
func (c *Context) Identity() pki.Identity { return c.Credentials.Identity() }

// Encode returns the context in the format of a context file.
func (c *Context) Encode() ([]byte, error) {
	credentials, err := c.Credentials.Encode()
	if err != nil {
		return nil, err
	}
	who := c.Identity()
	f := file{
		Context: format, Managers: c.Managers, Credentials: string(credentials),
		RefreshAfter: c.RefreshAfter.UTC().Truncate(time.Second), RenewAfter: c.RenewAfter.UTC().Truncate(time.Second),
	}
	f.Cluster.Name, f.Cluster.ID = c.ClusterName, who.Cluster
	f.User.Name, f.User.Role = who.Name, pki.RoleName(who.Role)
	var b bytes.Buffer
	b.WriteString(heading)
	encoder := yaml.NewEncoder(&b)
	encoder.SetIndent(2)
	if err := errors.Join(encoder.Encode(f), encoder.Close()); err != nil {
		return nil, fmt.Errorf("encode the context: %w", err)
	}
	return b.Bytes(), nil
}

// Parse parses the result of Encode.
func Parse(text []byte) (*Context, error) {
	var f file
	if err := yaml.Unmarshal(text, &f); err != nil {
		return nil, fmt.Errorf("this is not a context file: %w", err)
	}
	if f.Context != format {
		return nil, errors.New("this is not a context file, or another version of warrenctl wrote it: create a context file with `warrenctl user create`")
	}
	credentials, err := pki.Decode([]byte(f.Credentials))
	if err != nil {
		return nil, fmt.Errorf("read the credentials in the context: %w", err)
	}
	if who := credentials.Identity(); !pki.IsUser(who.Role) {
		return nil, fmt.Errorf("the certificate belongs to %s %s, not to a user", pki.RoleName(who.Role), who.Name)
	}
	if len(f.Managers) == 0 {
		return nil, errors.New("the context contains no addresses of managers")
	}
	for _, m := range f.Managers {
		if _, port, err := net.SplitHostPort(m); err != nil || port == "" {
			return nil, fmt.Errorf("the manager's address %q is not HOST:PORT", m)
		}
	}
	return &Context{
		ClusterName: f.Cluster.Name, Managers: f.Managers, Credentials: credentials,
		RefreshAfter: f.RefreshAfter, RenewAfter: f.RenewAfter,
	}, nil
}

// Read reads a context from a stream.
func Read(r io.Reader) (*Context, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxBytes {
		return nil, fmt.Errorf("this is not a context file, because it has more than %d bytes", maxBytes)
	}
	return Parse(text)
}

// ReadFile reads a context file. It refuses a file that other users can read or change. If there is
// no file, it returns fs.ErrNotExist.
func ReadFile(path string) (c *Context, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read the context file: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err == nil {
		err = private(info)
	}
	if err == nil {
		c, err = Read(f)
	}
	if err != nil {
		return nil, fmt.Errorf("read the context file %s: %w", path, err)
	}
	return c, nil
}

// private returns an error if other users can read or change a file. On Windows, the permissions of
// the folder protect the file.
func private(info os.FileInfo) error {
	if runtime.GOOS != "windows" && info.Mode().IsRegular() && info.Mode().Perm()&0o077 != 0 {
		return fmt.Errorf("other users can read or change the file (mode %04o), which contains a private key: run `chmod 600` on the file", info.Mode().Perm())
	}
	return nil
}
