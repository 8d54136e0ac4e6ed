package registryhosts

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/model/specs"
)

// helperTimeout limits how long a credential helper may run. The helpers of cloud providers need
// some seconds. Without a limit, a helper that waits for a passphrase would never end.
const helperTimeout = 30 * time.Second

// dockerConfig is the part of a Docker config.json with credentials.
type dockerConfig struct {
	Auths       map[string]dockerAuth `json:"auths"`
	CredHelpers map[string]string     `json:"credHelpers"`
	CredsStore  string                `json:"credsStore"`
}

type dockerAuth struct {
	Auth          string `json:"auth"` // base64 of user:password
	Username      string `json:"username"`
	Password      string `json:"password"`
	IdentityToken string `json:"identitytoken"`
}

// Login returns the user and the secret for a registry, whose name is a host or host:port. They
// come from a Docker config.json, or from the credential helper that this file names. If the user
// is empty, the secret is a refresh token. Both are empty if there is no login for the registry, or
// no file.
func Login(ctx context.Context, configPath, host string) (user, secret string, err error) {
	if configPath == "" {
		return "", "", nil
	}
	text, err := os.ReadFile(configPath)
	if errors.Is(err, fs.ErrNotExist) {
		return "", "", nil
	}
	if err != nil {
		return "", "", fmt.Errorf("read the registry's credentials: %w", err)
	}
	var config dockerConfig
	if err := json.Unmarshal(text, &config); err != nil {
		return "", "", fmt.Errorf("read the registry's credentials: %s: %w", configPath, err)
	}
	stored := keysOf(config.Auths, host)
	for _, key := range keysOf(config.CredHelpers, host) {
		if helper := config.CredHelpers[key]; helper != "" {
			return askHelper(ctx, helper, configPath, append(stored, key))
		}
	}
	for _, key := range stored {
		if auth := config.Auths[key]; auth != (dockerAuth{}) {
			return auth.decode(key)
		}
	}
	if config.CredsStore != "" {
		return askHelper(ctx, config.CredsStore, configPath, append(stored, usualKey(host)))
	}
	return "", "", nil
}

// dockerHub is the key under which config.json stores the login for Docker Hub. It is a URL from
// the first version of the registry protocol.
const dockerHub = "https://index.docker.io/v1/"

// usualKey returns the key under which `docker login` stores the login for a registry. The host may
// also be a URL, such as https://registry.example.com/v1/.
func usualKey(host string) string {
	if name := specs.RegistryName(host); name != specs.DockerHub {
		return name
	}
	return dockerHub
}

// keysOf returns the keys under which config.json can store the login for a registry, the usual key
// first.
func keysOf[V any](entries map[string]V, host string) []string {
	usual := usualKey(host)
	var keys []string
	for key := range entries {
		// `docker login` also stores tokens for Docker's own API, under keys that begin like the
		// key for Docker Hub.
		isToken := strings.HasSuffix(key, "/access-token") || strings.HasSuffix(key, "/refresh-token")
		if !isToken && usualKey(key) == usual {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	if at := slices.Index(keys, usual); at > 0 {
		keys = slices.Insert(slices.Delete(keys, at, at+1), 0, usual)
	}
	return keys
}

func (a dockerAuth) decode(key string) (user, secret string, err error) {
	if a.IdentityToken != "" {
		return "", a.IdentityToken, nil
	}
	if a.Auth == "" {
		return a.Username, a.Password, nil
	}
	decoded, err := base64.StdEncoding.DecodeString(a.Auth)
	if err != nil {
		return "", "", fmt.Errorf("read the registry's credentials: auths.%s.auth is not base64", key)
	}
	user, secret, found := strings.Cut(string(decoded), ":")
	if !found {
		return "", "", fmt.Errorf("read the registry's credentials: auths.%s.auth is not user:password", key)
	}
	return user, strings.TrimRight(secret, "\x00"), nil
}

// askHelper runs the program docker-credential-NAME, as the docker command does. It asks for one
// key after the other, until the helper returns a login.
func askHelper(ctx context.Context, helper, configPath string, keys []string) (user, secret string, err error) {
	if strings.ContainsRune(helper, os.PathSeparator) {
		return "", "", fmt.Errorf("read the registry's credentials: %q is not a credential helper's name", helper)
	}
	program, err := findProgram("docker-credential-" + helper)
	if err != nil {
		return "", "", fmt.Errorf("read the registry's credentials: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, helperTimeout)
	defer cancel()
	for i, key := range keys {
		if slices.Contains(keys[:i], key) {
			continue
		}
		user, secret, err = runHelper(ctx, program, configPath, key)
		if err != nil || secret != "" {
			return user, secret, err
		}
	}
	return "", "", nil
}

func runHelper(ctx context.Context, program, configPath, key string) (user, secret string, err error) {
	command := exec.CommandContext(ctx, program, "get")
	command.Stdin = strings.NewReader(key)
	command.Env = helperEnvironment(configPath)
	var answer, complaint bytes.Buffer
	command.Stdout, command.Stderr = &answer, &complaint
	cancelGroup(command)
	command.WaitDelay = time.Second
	err = command.Run()
	name := filepath.Base(program)
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return "", "", fmt.Errorf("read the registry's credentials: %s did not answer in time: run this program on this machine to see what it waits for", name)
	case err != nil && hasNoCredentials(answer.String()+complaint.String()):
		return "", "", nil
	case err != nil:
		if output := answer.String(); !strings.Contains(output, `"Secret"`) { // helpers print errors to both
			complaint.WriteString(output)
		}
		return "", "", fmt.Errorf("read the registry's credentials: run %s: %w: %s", name, err, bytes.TrimSpace(complaint.Bytes()))
	}
	var got struct{ Username, Secret string }
	if err := json.Unmarshal(answer.Bytes(), &got); err != nil {
		return "", "", fmt.Errorf("read the registry's credentials: %s printed no valid credentials: %w", name, err)
	}
	if got.Username == "<token>" {
		got.Username = ""
	}
	return got.Username, got.Secret, nil
}

// usualPath is the list of folders in which credential helpers are searched if this process has no
// PATH.
const usualPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

func findProgram(name string) (string, error) {
	if os.Getenv("PATH") != "" {
		return exec.LookPath(name)
	}
	for dir := range strings.SplitSeq(usualPath, ":") {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("the program %s is not in the folders %s", name, usualPath)
}

// helperEnvironment returns the environment for a credential helper. Helpers such as
// docker-credential-pass look for their files in HOME, but systemd does not set HOME for services.
// If HOME is missing, it becomes the home folder of the user to whom config.json belongs.
func helperEnvironment(configPath string) []string {
	environment := os.Environ()
	if os.Getenv("PATH") == "" {
		environment = append(environment, "PATH="+usualPath)
	}
	if os.Getenv("HOME") != "" {
		return environment
	}
	if dir := filepath.Dir(configPath); filepath.Base(dir) == ".docker" {
		return append(environment, "HOME="+filepath.Dir(dir))
	}
	if current, err := user.Current(); err == nil {
		environment = append(environment, "HOME="+current.HomeDir)
	}
	return environment
}

// hasNoCredentials reports whether a credential helper answered that it has no credentials for the
// registry. Helpers report this only as text: see IsErrCredentialsNotFoundMessage in
// credentials/error.go of docker-credential-helpers.
func hasNoCredentials(output string) bool { return strings.Contains(output, "credentials not found") }
