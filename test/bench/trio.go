package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
	labcluster "github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/machine"
)

// withTrio calls a function with a new cluster of three test machines, each a manager and a node.
func (b *bench) withTrio(ctx context.Context, use func(*machine.Lab) error) (err error) {
	bin, err := filepath.Abs(b.bin)
	if err != nil {
		return err
	}
	lab, err := machine.NewLab(ctx, machine.Options{BinDir: bin})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lab.Close()) }()
	if err := labcluster.StartTrio(ctx, lab); err != nil {
		return err
	}
	return use(lab)
}

// localManager returns a client of the manager on a test machine.
func localManager(m *machine.Machine) warrenv1connect.ManagerServiceClient {
	socket := fmt.Sprintf("/proc/%d/root/run/warren/manager.sock", m.Leader())
	return warrenv1connect.NewManagerServiceClient(rpc.NewClient(unixClient(socket), "http://manager"))
}
