package contexts

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// refreshPause is the time between two requests for the managers' addresses, renewPause the
	// time between two renewals, and retryPause the time until the next try after a failed renewal.
	refreshPause = 24 * time.Hour
	renewPause   = 24 * time.Hour
	retryPause   = time.Hour
	// keepTimeout limits all calls of a Keeper together. When a command has finished, it waits for
	// these calls, but at most for the duration `patience`.
	keepTimeout = 15 * time.Second
	patience    = 3 * time.Second
	// If a certificate cannot be renewed, the warnings begin this long before it expires.
	warnBefore = 14 * 24 * time.Hour
)

// Managers contains the calls that a Keeper makes.
type Managers interface {
	Renew(context.Context, *warrenv1.RenewRequest) (*warrenv1.RenewResponse, error)
	GetCluster(context.Context, *warrenv1.GetClusterRequest) (*warrenv1.GetClusterResponse, error)
}

// Keeper keeps a context up to date while a command uses it. It renews the certificate after two
// thirds of its life, or when the cluster's CA is being replaced. It requests the managers'
// addresses once a day.
type Keeper struct {
	store    *Store
	name     string
	now      func() time.Time
	context  *Context
	managers Managers
	ctx      context.Context
	cancel   context.CancelFunc
	began    sync.Once
	running  sync.WaitGroup
	failed   error // read by Close after all calls have ended
	newCA    bool  // RenewForNewCA was called
}

// NewKeeper returns the keeper of a context in a store.
func NewKeeper(store *Store, name string, c *Context, now func() time.Time) *Keeper {
	k := &Keeper{store: store, name: name, context: c, now: now}
	k.ctx, k.cancel = context.WithTimeout(context.Background(), keepTimeout)
	return k
}

// Ask sets the managers that the Keeper calls. It must be called before Saw.
func (k *Keeper) Ask(m Managers) { k.managers = m }

// Saw is called with the certificate of a manager to which a connection was made. The first call
// starts the updates that are due. They run in the background, so Saw returns at once.
func (k *Keeper) Saw(leaf *x509.Certificate) {
	k.began.Do(func() {
		now := k.now()
		renew := k.renewalDue(leaf, now)
		if !renew && now.Before(k.context.RefreshAfter) {
			return
		}
		k.running.Go(func() { k.failed = k.keep(renew, now) })
	})
}

// renewalDue reports whether to renew the certificate now.
func (k *Keeper) renewalDue(leaf *x509.Certificate, now time.Time) bool {
	c := k.context.Credentials
	if now.Before(k.context.RenewAfter) || now.After(c.NotAfter()) {
		return false
	}
	roots := c.Roots()
	// The cluster's CA is being replaced if the context trusts two CAs, or if the manager's
	// certificate was not issued by the first CA of the context.
	replaced := len(roots) > 1 || c.Issuer(leaf) != pki.Digest(roots[0])
	return replaced || now.After(c.IssuedAt().Add(life(c)*2/3))
}

func life(c *pki.Credentials) time.Duration { return c.NotAfter().Sub(c.IssuedAt()) }

func (k *Keeper) keep(renew bool, now time.Time) error {
	// Before the update starts, store the times of the next updates. Other commands that run at the
	// same time then do not update the context too.
	err := k.update(func(c *Context) {
		c.RefreshAfter = now.Add(refreshPause)
		if renew {
			c.RenewAfter = now.Add(min(retryPause, life(c.Credentials)/24))
		}
	})
	if err != nil {
		return err
	}
	if renew {
		return k.renew(now)
	}
	return k.refresh(k.ctx)
}

func (k *Keeper) renew(now time.Time) error {
	was := k.context.Credentials
	asked, err := pki.NewRequest(was.Key(), now)
	if err != nil {
		return err
	}
	res, err := k.managers.Renew(k.ctx, &warrenv1.RenewRequest{Certificate: asked})
	if err != nil {
		return err
	}
	renewed, err := pki.New(was.Key(), res.GetCertificate(), res.GetRoots(), res.GetBridge())
	if err == nil && renewed.Identity() != was.Identity() {
		err = fmt.Errorf("the certificate is for %+v", renewed.Identity())
	}
	if err != nil {
		return fmt.Errorf("the manager sent an invalid certificate: %w", err)
	}
	return k.update(func(c *Context) {
		c.Credentials = renewed
		c.RenewAfter = now.Add(min(renewPause, life(renewed)/6))
		if m := res.GetManagers(); len(m) > 0 {
			c.Managers = m
		}
	})
}

func (k *Keeper) refresh(ctx context.Context) error {
	res, err := k.managers.GetCluster(ctx, &warrenv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	var addrs []string
	for _, m := range res.GetManagers() {
		if m.GetAddr() != "" {
			addrs = append(addrs, m.GetAddr())
		}
	}
	return k.update(func(c *Context) {
		if len(addrs) > 0 {
			c.Managers = addrs
		}
		if name := res.GetCluster().GetSpec().GetName(); name != "" {
			c.ClusterName = name
		}
	})
}

// Refresh requests the managers' addresses now. A command calls it before Close, if it may have added
// or removed managers. After a failure, the next command requests them again.
func (k *Keeper) Refresh() {
	k.began.Do(func() {}) // no update starts beside this one
	k.running.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if k.refresh(ctx) != nil {
		_ = k.update(func(c *Context) { c.RefreshAfter = time.Time{} }) // at worst, it waits for a day
	}
}

// RenewForNewCA renews the certificate in the background. A command calls it as soon as it has begun to
// replace the CA, because the old certificate may stop working within a second.
func (k *Keeper) RenewForNewCA() {
	k.began.Do(func() {}) // no update starts beside this one
	k.running.Wait()
	k.newCA = true
	k.running.Go(func() { k.failed = k.renew(k.now()) })
}

// update changes the context in the store. It reads the stored context first, because another
// command may have changed it.
func (k *Keeper) update(edit func(*Context)) error {
	c, err := k.store.Load(k.name)
	if err != nil {
		return err
	}
	if c.Identity() != k.context.Identity() || !c.Credentials.Key().Equal(k.context.Credentials.Key()) {
		return errors.New("the context was replaced in the meantime")
	}
	edit(c)
	if err := k.store.Replace(k.name, c); err != nil {
		return err
	}
	k.context = c
	return nil
}

// Close waits for the running updates for a short time. It returns a warning for the user, or an
// empty string.
func (k *Keeper) Close() (warning string) {
	stop := time.AfterFunc(patience, k.cancel)
	k.running.Wait()
	stop.Stop()
	k.cancel()
	if k.newCA && k.failed != nil {
		return fmt.Sprintf("context %s got no certificate from the new CA: %s: if the next command fails, "+
			"remove and create your user with sudo on a manager's machine", k.name, message(k.failed))
	}
	c := k.context.Credentials
	left := c.NotAfter().Sub(k.now())
	if left <= 0 || left > min(warnBefore, life(c)/6) {
		return ""
	}
	why := ""
	if k.failed != nil {
		why = ": " + message(k.failed)
	}
	who := k.context.Identity()
	return fmt.Sprintf("the certificate of context %s expires in %s and could not be renewed%s: ask an administrator to create "+
		"user %s again (`warrenctl user rm %s`, then `warrenctl user create %s --role %s`)",
		k.name, left.Round(time.Minute), why, who.Name, who.Name, who.Name, pki.RoleName(who.Role))
}

// message returns the text of an error without its code.
func message(err error) string {
	if ce := new(connect.Error); errors.As(err, &ce) {
		return ce.Message()
	}
	return err.Error()
}
