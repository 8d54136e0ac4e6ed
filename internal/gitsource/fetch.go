package gitsource

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// remoteVariable contains the path of the file from which SSH reads its Remote.
const remoteVariable = "WARREN_GIT_REMOTE"

// refusedError is an error that the commit itself causes.
type refusedError struct{ error }

// Fetch answers a FetchRequest. `dir` is an empty folder that no other user can read. git runs the
// shell command `ssh` in place of OpenSSH; this command must call SSH.
func Fetch(ctx context.Context, req FetchRequest, dir, ssh string, out io.Writer) error {
	c := clone{FetchRequest: req, dir: dir, ssh: ssh}
	commit, err := c.checkOut(ctx, "--filter=blob:none")
	_, refused := errors.AsType[refusedError](err)
	if err != nil && commit != nil && !refused {
		// With version 0 of the protocol, a server can accept the filter, but refuse to send single files.
		commit, err = c.checkOut(ctx, "--no-filter")
	}
	var files []entry
	if err == nil {
		files, err = c.list()
	}
	answer := Fetched{Commit: commit, Entries: len(files)}
	if err != nil {
		answer.Error = strings.ToValidUTF8(err.Error(), "?")
		_, answer.Refused = errors.AsType[refusedError](err)
	}
	if err := json.NewEncoder(out).Encode(answer); err != nil || answer.Error != "" {
		return err
	}
	return pack(files, out)
}

// SSH connects git with the server of the Fetch that has started git.
func SSH(ctx context.Context, in io.Reader, out io.Writer) error {
	var r Remote
	content, err := os.ReadFile(os.Getenv(remoteVariable))
	if err := cmp.Or(err, json.Unmarshal(content, &r)); err != nil {
		return err
	}
	return r.uploadPack(ctx, os.Getenv("GIT_PROTOCOL"), in, out)
}

// clone is a temporary repository with one commit.
type clone struct {
	FetchRequest
	dir, ssh string
}

func (c clone) path(name string) string { return filepath.Join(c.dir, name) }

// checkOut puts the requested folders of the branch into the folder "files". If only the checkout
// fails, it returns both the commit and an error.
func (c clone) checkOut(ctx context.Context, filter string) (*warrenv1.GitCommit, error) {
	if err := c.create(ctx); err != nil {
		return nil, err
	}
	if _, err := c.git(ctx, "fetch", "--quiet", "--depth=1", "--no-tags", filter, "origin", "refs/heads/"+c.Branch); err != nil {
		return nil, err
	}
	facts, err := c.git(ctx, "log", "-1", "--no-mailmap", "--format=%H%n%<(100,trunc)%an%n%s", "FETCH_HEAD", "--")
	if err != nil {
		return nil, err
	}
	lines := strings.Split(facts+"\n\n", "\n")
	commit := &warrenv1.GitCommit{Id: lines[0], Author: brief(lines[1]), Subject: brief(lines[2])}
	_, err = c.git(ctx, "read-tree", "-mu", commit.GetId())
	return commit, err
}

var patternCharacter = regexp.MustCompile(`[\\*?\[]`)

// create creates an empty repository. It has no hooks, and its configuration defines no filters.
func (c clone) create(ctx context.Context) error {
	err := errors.Join(os.RemoveAll(c.path("git")), os.RemoveAll(c.path("files")),
		os.MkdirAll(c.path("git/info"), 0o700), os.Mkdir(c.path("files"), 0o700))
	var patterns []string
	for _, path := range c.Paths {
		if path == "." {
			patterns = append(patterns, "/*")
		} else {
			patterns = append(patterns, "/"+patternCharacter.ReplaceAllString(path, `\$0`)+"/")
		}
	}
	remote, _ := json.Marshal(c.Remote) // it has only strings and bytes
	for name, content := range map[string]string{
		"git/info/sparse-checkout": strings.Join(patterns, "\n"), "remote": string(remote), ".gitconfig": c.config(), "cas": c.allCAs(),
	} {
		err = cmp.Or(err, os.WriteFile(c.path(name), []byte(content), 0o600))
	}
	format := "sha1"
	if len(c.Commit) == 64 {
		format = "sha256"
	}
	if err == nil {
		_, err = c.git(ctx, "init", "--quiet", "--template=", "--object-format="+format)
	}
	return err
}

// config returns git's configuration. It is a file, because all users can read the arguments of a process.
func (c clone) config() string {
	var text strings.Builder
	set := func(section, key, value string) {
		fmt.Fprintf(&text, "[%s]\n%s = \"%s\"\n", section, key, strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value))
	}
	set(`remote "origin"`, "url", c.URL)
	set("core", "sparseCheckout", "true")
	set("core", "sshCommand", c.ssh)
	set("ssh", "variant", "ssh") // otherwise git does not try version 2 of its protocol
	set("fetch", "recurseSubmodules", "false")
	set("maintenance", "auto", "false")
	set("http", "followRedirects", "false")
	set("http", "proxy", c.ProxyURL)
	if c.Token != "" {
		set("http", "extraHeader", "Authorization: "+c.authorization())
	}
	if len(c.CAs) > 0 {
		set("http", "sslCAInfo", c.path("cas"))
	}
	return text.String()
}

// allCAs returns the CAs of the cluster and those of the system, because git reads only one file.
func (c clone) allCAs() string {
	own := strings.Join(c.CAs, "\n") + "\n"
	for _, path := range []string{"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"} {
		if system, err := os.ReadFile(path); err == nil {
			return own + string(system)
		}
	}
	return own
}

// git runs git, and returns the start of its output.
func (c clone) git(ctx context.Context, args ...string) (string, error) {
	var output, complaint firstBytes
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = c.path("files"), &output, &complaint
	cmd.WaitDelay = time.Second // for children that outlive a killed git
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + c.dir, "GIT_DIR=" + c.path("git"), "GIT_WORK_TREE=" + c.path("files"),
		"GIT_CONFIG_NOSYSTEM=1", "GIT_TERMINAL_PROMPT=0", "GIT_ALLOW_PROTOCOL=ssh:https:http", remoteVariable + "=" + c.path("remote"),
	}
	switch err := cmd.Run(); {
	case err == nil:
		return string(output), nil
	case errors.Is(err, exec.ErrNotFound):
		return "", errors.New("the leader's machine has no git: install the package git on all managers")
	case c.isFull() || strings.Contains(string(complaint), "No space left on device"):
		return "", refusedError{fmt.Errorf("%w; if you run the Git server, allow it to send single folders with "+
			"`git config uploadpack.allowFilter true` and `git config uploadpack.allowAnySHA1InWant true`", errTooLarge)}
	default:
		return "", fmt.Errorf("git %s: %s", args[0], cmp.Or(brief(string(complaint)), err.Error()))
	}
}

// isFull reports whether the folder has no space left. git does not always name this cause.
func (c clone) isFull() bool {
	return os.WriteFile(c.path("probe"), make([]byte, 64<<10), 0o600) != nil
}
