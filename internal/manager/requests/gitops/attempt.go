package gitops

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"golang.org/x/net/http2"

	"github.com/cuemby/warren/internal/gitsource"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// runsAtOnce limits the memory that the units of all stacks need together.
	runsAtOnce = 2
	// runTimeout is RuntimeMaxSec of the units.
	runTimeout = 10 * time.Minute
	// maxResult limits the JSON that the deploy unit sends, in bytes.
	maxResult = 2 << 20
)

// attempt is one attempt to deploy the newest commit of a stack.
type attempt struct {
	*Handler
	stack   string
	follow  *warrenv1.StackFollow
	remote  gitsource.Remote
	head    gitsource.Head
	approve string
	dryRun  bool
}

// newAttempt asks the server for the newest commit. It also returns an attempt if that fails.
func (h *Handler) newAttempt(ctx context.Context, stack string, f *warrenv1.StackFollow, sealed []byte, approve string) (a *attempt, err error) {
	a = &attempt{Handler: h, stack: stack, follow: f, approve: approve}
	if a.remote, err = h.remote(stack, f, sealed); err == nil {
		a.head, err = a.remote.Head(ctx, f.GetSource().GetBranch())
	}
	return a, err
}

// checkApproval returns an error if the user has approved another commit than this one. It refuses
// short ids, because the author could quickly make a second commit with the same seven digits.
func (a *attempt) checkApproval(commit string) error {
	switch {
	case a.approve == "":
	case !strings.HasPrefix(commit, a.approve):
		return refusal.NotPossible("the newest commit is %s, not %q: review it, and approve that one", commit, a.approve)
	case len(a.approve) < 12:
		return refusal.Errorf(refusal.Mistake, "--approve needs at least 12 digits of the commit's id, which `git rev-parse` prints")
	}
	return nil
}

// withRights returns a context with the caller whose rights the deploy has.
func (a *attempt) withRights(ctx context.Context) context.Context {
	if a.approve != "" {
		return ctx
	}
	return caller.With(ctx, caller.Caller{Role: warrenv1.Role_ROLE_STACK_DEPLOYER, Name: specs.GitUserPrefix + a.stack})
}

// run lets the units fetch and deploy the newest commit. After an error, another attempt may succeed.
func (a *attempt) run(ctx context.Context) (commit *warrenv1.GitCommit, result gitsource.Result, err error) {
	release, err := a.acquire(ctx, "/units", runsAtOnce)
	if err != nil {
		return nil, result, err
	}
	defer release()
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	fetcher, err := startUnit(ctx, gitsource.FetchSocket)
	if err != nil {
		return nil, result, err
	}
	deployer, err := startUnit(ctx, gitsource.DeploySocket) // it starts while git runs
	if err != nil {
		return nil, result, err
	}
	fetched, files, err := a.fetch(fetcher)
	commit = cmp.Or(fetched.Commit, &warrenv1.GitCommit{Id: a.head.Commit})
	switch err = cmp.Or(err, a.checkApproval(commit.GetId())); {
	case err != nil:
	case fetched.Refused:
		result.Next = &warrenv1.GitNext{Refusal: fetched.Error}
	case fetched.Error != "":
		err = errors.New(fetched.Error)
	case commit.GetId() == a.follow.GetDeployed().GetId() && a.approve == "": // a force push has just undone the new commit
	default:
		result, err = a.deploy(ctx, deployer, fetched, files)
	}
	return commit, result, err
}

// startUnit makes systemd start a unit. The unit ends when ctx ends.
func startUnit(ctx context.Context, socket string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return nil, fmt.Errorf("%w: run `systemctl start warren-git-fetch.socket warren-git-deploy.socket` on all managers", err)
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	return conn, nil
}

func unitEnded(unit string) error {
	return fmt.Errorf("the unit %s has ended without a result: check that all managers have the package warrenctl, "+
		"and see `journalctl -u '%[1]s@*'` on the leader", unit)
}

func (a *attempt) fetch(unit net.Conn) (fetched gitsource.Fetched, files io.Reader, err error) {
	req := gitsource.FetchRequest{Remote: a.remote, Head: a.head, Paths: a.follow.GetSource().GetPaths(), ProxyURL: a.remote.Proxy()}
	sent := json.NewEncoder(unit).Encode(req)
	answer := bufio.NewReaderSize(unit, 64<<10)
	line, err := answer.ReadSlice('\n')
	if cmp.Or(sent, err, json.Unmarshal(line, &fetched)) != nil {
		return fetched, nil, unitEnded("warren-git-fetch")
	}
	return fetched, answer, nil
}

// deploy answers the requests of the deploy unit until it ends.
func (a *attempt) deploy(ctx context.Context, unit net.Conn, fetched gitsource.Fetched, files io.Reader) (gitsource.Result, error) {
	results := make(chan gitsource.Result, 1)
	mux := http.NewServeMux()
	mux.Handle("/", a.API)
	mux.HandleFunc(gitsource.JobPath, func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(gitsource.Job{
			Stack: a.stack, Commit: fetched.Commit.GetId(), Source: a.follow.GetSource(), Entries: fetched.Entries, DryRun: a.dryRun,
		})
	})
	mux.HandleFunc(gitsource.FilesPath, func(w http.ResponseWriter, _ *http.Request) {
		_ = decryptFiles(w, files, a.stack, a.ageSeed(a.stack)) // the unit reports an incomplete archive
	})
	mux.HandleFunc(gitsource.ResultPath, func(_ http.ResponseWriter, r *http.Request) {
		var result gitsource.Result
		if json.NewDecoder(io.LimitReader(r.Body, maxResult)).Decode(&result) == nil && len(results) == 0 {
			results <- result
		}
	})
	// The unit's calls must not inherit the values of the user's call, such as its headers.
	calls := caller.With(context.Background(), caller.From(a.withRights(ctx)))
	//nolint:staticcheck // its replacement needs a listener, and does not return when the connection ends
	new(http2.Server).ServeConn(unit, &http2.ServeConnOpts{
		Context: stackops.WithCommit(calls, fetched.Commit, a.follow), Handler: mux,
		BaseConfig: &http.Server{ErrorLog: slog.NewLogLogger(a.Logger.Handler(), slog.LevelDebug)},
	})
	if len(results) == 0 {
		return gitsource.Result{}, unitEnded("warren-git-deploy")
	}
	result := <-results
	if result.Error != "" {
		return result, errors.New(result.Error)
	}
	return result, nil
}
