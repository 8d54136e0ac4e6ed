package mirrors

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/agent/volumes/helperproc"
	"github.com/cuemby/warren/internal/agent/volumes/transfer"
	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/mirror/link"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mountTimeout limits how long a backup or a restore waits for a volume that is being mounted, or
// is frozen.
const mountTimeout = 30 * time.Second

// newHelper returns a new name for a lease of the agent itself, and a function that ends this
// lease.
func (c *Client) newHelper() (user string, release func()) {
	user = "helper-" + strings.ToLower(rand.Text())
	return user, func() { _ = c.Release(user) } // fails only for users with subpaths
}

// run runs a helper process with a lease. It kills the process when the volume is withdrawn, or
// when ctx ends. It does not wait for a killed process to exit. The lease lasts until the process
// has exited.
func (c *Client) run(ctx context.Context, id string, j job, s helperproc.Stream) error {
	user, release := c.newHelper()
	var err error
	if j.Dir, err = c.Acquire(ctx, id, user, ""); err != nil {
		release()
		return err
	}
	ctx, cancel := c.untilWithdrawn(ctx, id)
	defer cancel(nil)
	process, err := helperproc.Start(HelperCommand, j)
	if err != nil {
		release()
		return err
	}
	go func() {
		<-process.Ended()
		release()
	}()
	if err = process.Relay(ctx, s); errors.Is(err, helperproc.ErrKilled) {
		return workload.Transient(err) // the daemon kills the users of a volume that it takes down
	}
	return err
}

// Use waits until a volume is mounted, and calls `use` with a lease. The context of `use` ends when
// the volume is withdrawn, and Use then fails. Only other processes may open the folder.
func (c *Client) Use(ctx context.Context, id string, use func(ctx context.Context, dir string) error) error {
	if err := c.awaitAccess(ctx, id); err != nil {
		return err
	}
	user, release := c.newHelper()
	defer release()
	dir, err := c.Acquire(ctx, id, user, "")
	if err != nil {
		return err
	}
	ctx, cancel := c.untilWithdrawn(ctx, id)
	defer cancel(nil)
	if err = use(ctx, dir); errors.Is(context.Cause(ctx), errWithdrawn) {
		return errWithdrawn
	}
	return err
}

func (c *Client) untilWithdrawn(ctx context.Context, id string) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		if c.await(ctx, func() bool { return c.isWithdrawn(id) }) == nil {
			cancel(errWithdrawn)
		}
	}()
	return ctx, cancel
}

// Prepare completes or undoes interrupted changes of a volume's folder before a container uses it,
// and reports whether the volume is empty.
func (c *Client) Prepare(ctx context.Context, id string) (empty bool, err error) {
	answer := &lastAnswer{}
	err = c.run(ctx, id, job{Kind: prepareJob}, answer)
	return err == nil && answer.data.GetFiles() == 0, err
}

// Fill gives an empty volume the files, owner, mode and attributes of the folder `source`. It does
// not change a volume that has files.
func (c *Client) Fill(ctx context.Context, id, source string) error {
	return c.run(ctx, id, job{Kind: fillJob, Source: source}, &lastAnswer{})
}

// Stage carries out a step of a stack's restore. The new files are in the volume's own file system, so the
// other node can finish the restore after a takeover.
func (c *Client) Stage(ctx context.Context, s volumes.Staging, step volumes.StagingStep) error {
	return c.run(ctx, s.VolumeID, job{Kind: stageJob, Staging: s, Step: step}, &lastAnswer{})
}

// Sizes returns the used space in the file systems of volumes. It omits volumes that are not
// mounted or are frozen.
func (c *Client) Sizes(ctx context.Context, ids []string) (sizes []*warrenv1.VolumeSize) {
	for _, id := range ids {
		user, release := c.newHelper()
		grant, err := c.request(ctx, link.Lease{Volume: id, User: user, Measure: true})
		if grant.Path != "" { // from an older daemon
			grant.UsedBytes, err = volumes.OwnDisk{Data: grant.Path}.UsedBytes()
		}
		if err == nil {
			sizes = append(sizes, &warrenv1.VolumeSize{VolumeId: id, SizeBytes: grant.UsedBytes})
		}
		release()
	}
	return sizes
}

// Read sends the files of a volume.
func (c *Client) Read(ctx context.Context, p *warrenv1.ReadVolumePurpose, s transfer.Stream) error {
	if err := c.awaitAccess(ctx, p.GetVolumeId()); err != nil {
		return err
	}
	return c.run(ctx, p.GetVolumeId(), job{Kind: readJob}, s)
}

// Write replaces the files of a volume by those that the manager sends. If anything fails before
// all files have arrived, the volume keeps its files.
func (c *Client) Write(ctx context.Context, p *warrenv1.WriteVolumePurpose, s transfer.Stream) error {
	v := p.GetVolume()
	if err := c.awaitAccess(ctx, v.GetMeta().GetId()); err != nil {
		return err
	}
	return c.run(ctx, v.GetMeta().GetId(), job{Kind: writeJob, Name: v.GetSpec().GetName(), Replace: p.GetReplace()}, s)
}

// awaitAccess waits until a volume is mounted, and the programs of lost tasks no longer use it.
func (c *Client) awaitAccess(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, mountTimeout)
	defer cancel()
	var why string
	if c.Await(ctx, id, func(text string) { why = text }) != nil {
		return fmt.Errorf("the mirrored volume is not available: %s", why)
	}
	if c.Tasks.AwaitLostUsers(ctx, id) != nil {
		return errors.New("a task on the node still uses the volume")
	}
	return nil
}

// lastAnswer is the stream of a helper process that needs no input. It keeps the last message.
type lastAnswer struct{ data *warrenv1.VolumeData }

// Send implements helperproc.Stream.
func (a *lastAnswer) Send(m *warrenv1.RelayRequest) error {
	a.data = m.GetVolumeData()
	return nil
}

// Receive implements helperproc.Stream.
func (*lastAnswer) Receive(ctx context.Context) (*warrenv1.RelayResponse, error) {
	<-ctx.Done()
	return nil, context.Cause(ctx)
}
