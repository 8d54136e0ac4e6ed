package deploycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/input/compose"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackFollow is the command `stack follow`.
type StackFollow struct {
	Branch      string   `group:"Settings" help:"Branch to deploy. Default: the repository's default branch." placeholder:"NAME"`
	Path        []string `group:"Settings" sep:"none" help:"Folder to fetch. The deploy runs in the first one. Default: the whole repository." placeholder:"DIR"`
	ComposeFile []string `group:"Settings" short:"c" help:"Compose file, relative to the first --path. Default: compose.yaml." placeholder:"FILE"`
	EnvFile     []string `group:"Settings" sep:"none" help:"File in the repository with variables, instead of .env." placeholder:"FILE"`
	Profile     []string `group:"Settings" help:"Also deploy the services with this profile." placeholder:"NAME"`
	Ignore      []string `group:"Settings" help:"Ignore an unsupported Compose key." placeholder:"KEY"`
	Prune       *bool    `group:"Settings" help:"Remove services that leave the files. Volumes are never removed."`
	TokenFile   string   `group:"Settings" help:"For HTTPS: file with TOKEN or USER:TOKEN, or - for standard input." placeholder:"FILE"`
	HostKey     string   `group:"Settings" help:"For SSH: fingerprint of the server's key. Default: ask." placeholder:"SHA256:…"`
	Insecure    bool     `group:"Settings" help:"Allow a URL with http://."`

	Now     bool    `xor:"action" help:"Look for a new commit now, and wait for the result of its deploy."`
	Approve *string `xor:"action" help:"Deploy this commit now, with your own rights. It must be the newest one." placeholder:"COMMIT"`
	Pause   bool    `xor:"action" help:"Deploy no new commits until --resume."`
	Resume  bool    `xor:"action" help:"Deploy new commits again."`
	Stop    bool    `xor:"action" help:"Stop following the repository. The services keep running."`

	DryRun  bool          `aliases:"plan" help:"Change nothing. Test the access, and show what the newest commit would change."`
	Yes     bool          `short:"y" aliases:"force" help:"Do not ask for confirmation of the plan."`
	Detach  bool          `short:"d" help:"Do not wait for the result of the deploy."`
	Timeout time.Duration `default:"30m" help:"Stop waiting after this time (default ${default}); 0 for no limit." placeholder:"DURATION"`
	Output  string        `short:"o" enum:"text,json,yaml" default:"text" help:"Output format: text, json or yaml." placeholder:"FORM"`
	Stack   string        `arg:"" complete:"stack" help:"Name of the stack."`
	URL     string        `arg:"" optional:"" name:"url" help:"URL of the repository, as for \"git clone\"."`
}

// Help returns the text below the usage line.
func (StackFollow) Help() string {
	return "The cluster looks for a new commit every 15 seconds, and deploys it with the rights of the stack's deployer.\n\n" +
		"With a URL, the flags replace all settings, but the same URL keeps its branch. Without a URL, they change single settings. " +
		"Without both, the command shows the state." + `

Examples:

    warrenctl stack follow shop git@github.com:acme/shop.git --branch main --path deploy
    warrenctl stack follow shop --now`
}

// Run runs the command.
func (c *StackFollow) Run(ctx context.Context, s *command.Session) (err error) {
	changes := proto.Size(c.apply(&warrenv1.GitSource{})) > 0 || c.Prune != nil || c.TokenFile != "" || c.DryRun
	switch err := compose.CheckStackName(c.Stack); {
	case err != nil:
		return failure.Usagef("%v", err)
	case c.Approve != nil && *c.Approve == "":
		return failure.Usagef("--approve needs the id of a commit")
	case changes && (c.Now || c.Pause || c.Resume || c.Stop):
		return failure.Usagef("--now, --pause, --resume and --stop cannot be combined with a URL, other settings or --dry-run")
	case changes:
		return c.change(ctx, s)
	case c.Stop:
		if _, err = s.Git.UnfollowStack(ctx, &warrenv1.UnfollowStackRequest{Stack: c.Stack}); err == nil {
			s.Err.Printf("%s no longer follows a repository. Its services keep running.", c.Stack)
		}
		return err
	case c.Pause, c.Resume:
		if _, err = s.Git.PauseFollowing(ctx, &warrenv1.PauseFollowingRequest{Stack: c.Stack, Resume: c.Resume}); err != nil {
			return err
		}
	}
	if c.Now || c.Resume || c.Approve != nil {
		return c.sync(ctx, s, c.approved())
	}
	return c.show(ctx, s)
}

func (c *StackFollow) approved() string { return *cmp.Or(c.Approve, new("")) }

// apply writes the given flags to `source`, and returns it.
func (c *StackFollow) apply(source *warrenv1.GitSource) *warrenv1.GitSource {
	proto.Merge(source, &warrenv1.GitSource{Url: c.URL, Branch: c.Branch, HostKey: c.HostKey, Insecure: c.Insecure})
	for list, given := range map[*[]string][]string{
		&source.Paths: c.Path, &source.ComposeFiles: c.ComposeFile, &source.EnvFiles: c.EnvFile, &source.Profiles: c.Profile, &source.Ignore: c.Ignore,
	} {
		if len(given) > 0 {
			*list = given
		}
	}
	if c.Prune != nil {
		source.Prune = *c.Prune
	}
	return source
}

func (c *StackFollow) status(ctx context.Context, s *command.Session) (*warrenv1.GitStatus, error) {
	stack, err := getStack(ctx, s, c.Stack)
	if err == nil && stack.GetEntry().GetGit() == nil {
		err = fmt.Errorf("stack %s follows no repository: an operator can run `warrenctl stack follow %[1]s URL`", c.Stack)
	}
	return stack.GetEntry().GetGit(), err
}

func (c *StackFollow) show(ctx context.Context, s *command.Session) error {
	status, err := c.status(ctx, s)
	if err != nil {
		return err
	}
	if c.Output != "text" {
		return output.Document(s.Out, c.Output, status)
	}
	keys, err := s.Git.GetStackKeys(ctx, &warrenv1.GetStackKeysRequest{Stack: c.Stack})
	if err != nil {
		return err
	}
	return s.Print(view.Git(status, keys.GetDeployKey()))
}

// change tests the new settings, shows their plan, and stores them.
func (c *StackFollow) change(ctx context.Context, s *command.Session) (err error) {
	before, err := c.status(ctx, s)
	if err != nil && c.URL == "" {
		return err
	}
	source := before.GetSource()
	if c.URL != "" {
		source = c.replace(s, source)
	}
	req := &warrenv1.FollowStackRequest{
		Stack: c.Stack, Source: c.apply(source), Approve: c.approved(), DryRun: true,
	}
	if c.TokenFile != "" {
		if req.Token, err = s.SecretFrom(c.TokenFile); err != nil {
			return fmt.Errorf("--token-file: %w", err)
		}
	}
	plan, err := c.send(ctx, s, req)
	if err != nil {
		return err
	}
	if err := c.showPlan(s, plan); err != nil || c.DryRun {
		return err
	}
	if plan.GetCommit() != nil && !c.Yes {
		if err := s.Confirm(ctx, "Deploy this commit and all later ones?", "--yes"); err != nil {
			return err
		}
	}
	req.DryRun = false
	if _, err := c.send(ctx, s, req); err != nil {
		return err
	}
	s.Err.Printf("%s follows %s.", c.Stack, req.GetSource().GetUrl())
	return c.sync(ctx, s, "")
}

// replace returns the defaults for a command with a URL, and warns of the settings that it loses. The
// branch stays for the same URL, because a forgotten flag must not deploy another branch.
func (c *StackFollow) replace(s *command.Session, before *warrenv1.GitSource) *warrenv1.GitSource {
	var lost []string
	for flag, is := range map[string]bool{
		"--path":         len(c.Path) == 0 && len(before.GetPaths()) > 0 && !slices.Equal(before.GetPaths(), []string{"."}),
		"--compose-file": len(c.ComposeFile) == 0 && len(before.GetComposeFiles()) > 0,
		"--env-file":     len(c.EnvFile) == 0 && len(before.GetEnvFiles()) > 0,
		"--profile":      len(c.Profile) == 0 && len(before.GetProfiles()) > 0,
		"--ignore":       len(c.Ignore) == 0 && len(before.GetIgnore()) > 0,
		"--prune":        c.Prune == nil && before.GetPrune(),
	} {
		if is {
			lost = append(lost, flag)
		}
	}
	if slices.Sort(lost); len(lost) > 0 {
		s.Warn("this resets " + strings.Join(lost, ", ") + ": to keep a setting, repeat its flag, or leave out the URL")
	}
	if c.URL == before.GetUrl() {
		return &warrenv1.GitSource{Branch: before.GetBranch()}
	}
	return &warrenv1.GitSource{}
}

func (c *StackFollow) showPlan(s *command.Session, plan *warrenv1.FollowStackResponse) error {
	switch {
	case c.Output != "text" && c.DryRun:
		return output.Document(s.Out, c.Output, plan)
	case plan.GetCommit() == nil:
		s.Err.Printf("The cluster can read the repository.")
	case plan.GetPlan() == "":
		s.Err.Printf("The newest commit is %s. It was deployed before.", specs.DescribeCommit(plan.GetCommit()))
	default:
		s.Err.Printf("The newest commit is %s.", specs.DescribeCommit(plan.GetCommit()))
	}
	return c.printLines(s, plan.GetPlan())
}

// printLines prints what the deploy of a commit has printed on the leader.
func (c *StackFollow) printLines(s *command.Session, text string) (err error) {
	to := s.Out
	if c.Output != "text" {
		to = s.Err
	}
	for line := range strings.Lines(text) {
		err = cmp.Or(err, to.Println(strings.TrimSuffix(line, "\n")))
	}
	return err
}

// followTimeout is a little longer than the managers' limit for fetching a commit.
const followTimeout = 11 * time.Minute

// send repeats a request until the user has confirmed the server's key, and has given the cluster access.
func (c *StackFollow) send(ctx context.Context, s *command.Session, req *warrenv1.FollowStackRequest) (*warrenv1.FollowStackResponse, error) {
	for first := req.GetDryRun(); ; first = false {
		limited, cancel := context.WithTimeout(ctx, followTimeout)
		res, err := s.Git.FollowStack(limited, req)
		if cancel(); err != nil {
			return nil, err
		}
		asksForKey := res.GetHostKey() != "" && c.HostKey == ""
		if first && res.GetDeployKey() != "" && (asksForKey || res.GetDenied() != "") {
			s.Err.Printf("Add this deploy key to the repository, with read access:")
			s.Err.Printf("  %s", res.GetDeployKey())
		}
		switch key := res.GetHostKey(); {
		case key != "" && c.HostKey != "":
			err = fmt.Errorf("the server's key (%s) has the fingerprint %s, which differs from --host-key", res.GetHostKeyType(), key)
		case key != "":
			s.Err.Printf("The server's key (%s) has the fingerprint %s. Compare it with the one that its owner publishes.", res.GetHostKeyType(), key)
			req.Source.HostKey, err = key, s.Confirm(ctx, "Trust this key?", "--host-key "+key)
		case res.GetDenied() == "":
			return res, nil
		case res.GetDeployKey() == "":
			err = errors.New(res.GetDenied() + ": check the URL, and give a token that can read the repository with --token-file")
		case s.InputTerminal() == nil:
			err = errors.New(res.GetDenied() + ": check the URL, add the deploy key, and run the command again")
		default:
			s.Err.Printf("The test has failed: %s.", res.GetDenied())
			err = s.Confirm(ctx, "Add the deploy key now. Try again?", "")
		}
		if err != nil {
			return nil, err
		}
	}
}
