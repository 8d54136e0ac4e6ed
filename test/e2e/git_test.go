//go:build linux

package e2e

import (
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cuemby/warren/test/cluster"
)

func startGit(ts *testscript.TestScript, neg bool, args []string) {
	tell(func(s *story, args []string) error {
		machines, err := s.machines(args, 1, 1)
		if err != nil {
			return err
		}
		key, err := cluster.StartGit(s.ctx, machines[0])
		ts.Setenv("HOSTKEY", key)
		ts.Setenv("SSH", "ssh://git@"+args[0]+":2222/srv/shop.git")
		ts.Setenv("HTTPS", "https://"+args[0]+":8443/shop.git")
		return err
	})(ts, neg, args)
}
