package specflags

import (
	"path"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// forgetRemovedMounts removes the settings for backups of those mounts that a service no longer has. The
// backup command goes with the last volume that its output replaces.
func forgetRemovedMounts(spec *warrenv1.ServiceSpec) {
	b := spec.GetBackup()
	if b == nil {
		return
	}
	mounts := specs.ForProgram(spec.GetTask()).GetContainer().GetMounts()
	removed := func(target string) bool {
		return !slices.ContainsFunc(mounts, func(m *warrenv1.Mount) bool { return path.Clean(m.GetTarget()) == path.Clean(target) })
	}
	for _, targets := range []*[]string{&b.CommandMounts, &b.FileMounts, &b.SkippedMounts} {
		*targets = slices.DeleteFunc(*targets, removed)
	}
	if len(b.GetCommandMounts()) == 0 {
		b.Command, b.RestoreCommand = nil, nil
	}
	if proto.Size(b) == 0 {
		spec.Backup = nil
	}
}
