//go:build linux

package e2e

import "github.com/cuemby/warren/test/image"

// pushLayered pushes versions of $HELLO:2 that each have a layer of their own.
func pushLayered(s *story, tags []string) error {
	for _, tag := range tags {
		layered, err := image.Enlarge(s.images["2"], 1<<20)
		if err != nil {
			return err
		}
		if err := image.Push(s.ctx, layered, s.lab.Registry()+"/hello:"+tag, s.lab.RegistryTransport()); err != nil {
			return err
		}
	}
	return nil
}

func changeDownloads(s *story, args []string) error {
	if len(args) != 1 || args[0] != "hold" && args[0] != "release" {
		return errUsage
	}
	s.lab.HoldDownloads(args[0] == "hold")
	return nil
}
