package stackcopy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/reach"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Translate turns a backup of the original into one of the copy, which an ordinary restore can use. It
// changes both arguments, and completes the settings of the copy.
func (c *Copy) Translate(saved *statev1.StackContent, record *warrenv1.StackBackup) error {
	spec := saved.GetSpec()
	if err := c.checkRoutes(spec); err != nil {
		return err
	}
	for program := range c.programs(spec) {
		if len(reach.HostAccess(c.s, program)) > 0 {
			c.HostAccessOf = c.subject
		}
	}
	if c.GetRehearsal() != "" {
		spec.Schedules = nil
	}
	secrets := map[string]*warrenv1.SecretSpec{} // by their ids in the original
	for _, secret := range spec.GetSecrets() {
		secrets[specs.SecretID(secret.GetSpec().GetKind(), secret.GetSpec().GetName())] = secret.GetSpec()
	}
	if err := c.translateParts(record); err != nil {
		return err
	}
	c.Isolate(spec)
	c.IsolateFolders(spec)
	for _, v := range saved.GetValues() {
		own := secrets[v.GetSecret()]
		v.Secret = specs.SecretID(own.GetKind(), own.GetName())
		if own.GetKind() == specs.FilesKind {
			files := &warrenv1.PackedFiles{}
			err := proto.Unmarshal(v.GetValue(), files)
			if err == nil {
				files.Stack = c.Name
				v.Value, err = proto.Marshal(files)
			}
			if err != nil {
				return fmt.Errorf("copy the files in %s: %w", own.GetName(), err)
			}
		}
	}
	revisions := map[string]*statev1.SavedRevision{}
	for name, r := range saved.GetRevisions() {
		r.Ended = r.GetEnded() && c.GetDataAt() != nil // migrations must fill empty volumes
		revisions[c.own(name)] = r
	}
	saved.Revisions, saved.Schedule = revisions, nil
	for _, f := range saved.GetFolders() {
		if f.GetKind() == warrenv1.FolderKind_FOLDER_KIND_CREATED { // deploys must pass it to IsolateFolders
			f.Kind, f.Volume = warrenv1.FolderKind_FOLDER_KIND_NODE, ""
		} else if f.GetVolume() != "" {
			f.Volume = c.own(f.GetVolume())
		}
	}
	c.noteReads(spec)
	return nil
}

// checkRoutes returns an error unless the user has replaced host names of the original by new ones.
func (c *Copy) checkRoutes(spec *warrenv1.StackSpec) error {
	var hosts []string
	for _, service := range spec.GetServices() {
		for _, r := range service.GetRoutes() {
			hosts = append(hosts, r.GetHost())
		}
	}
	hosts = slices.Compact(slices.Sorted(slices.Values(hosts)))
	for from, to := range c.GetOpenings().GetRoutes() {
		if !slices.Contains(hosts, from) || slices.Contains(hosts, to) {
			return refusal.Errorf(refusal.Mistake, "--route %s=%s needs a host name of stack %s (%s), and then a new one",
				from, to, c.GetOriginal(), cmp.Or(texts.Shorten(strings.Join(hosts, ", "), 300), "it has none"))
		}
	}
	return nil
}

// translateParts directs all data to volumes of the copy.
func (c *Copy) translateParts(record *warrenv1.StackBackup) error {
	earlier := c.GetNodePaths() // a dry run has no backup that says which paths are files
	c.NodePaths = map[string]bool{}
	var parts []*warrenv1.BackupPart
	for _, part := range record.GetParts() {
		if part.GetNodePath() != "" {
			part.Volumes = []*warrenv1.VolumeSpec{{Folder: &warrenv1.VolumeFolder{NodePath: part.GetNodePath()}}}
		}
		inner := false
		for i, v := range part.GetVolumes() {
			at := nodePathOf(v)
			outer := slices.IndexFunc(record.GetParts(), func(p *warrenv1.BackupPart) bool {
				return p.GetNodePath() != "" && strings.HasPrefix(at, p.GetNodePath()+"/")
			})
			switch {
			case at == "":
				part.Volumes[i] = c.volume(v)
			case outer < 0:
				c.NodePaths[at] = part.GetFile() || earlier[at]
				part.Volumes[i] = c.volumeFor(at)
			case record.GetParts()[outer].GetNode() == part.GetNode() && part.GetService() == "":
				inner = true // the outer part has its files
			default:
				return refusal.NotPossible("%s is saved apart from %s around it, so a copy cannot have both: use a volume for one of them",
					at, record.GetParts()[outer].GetNodePath())
			}
		}
		if !inner {
			parts = append(parts, part)
		}
	}
	for _, part := range parts {
		part.NodePath = ""
		if part.GetService() != "" {
			part.Service = c.own(part.GetService())
		}
		for i, name := range part.GetSlots() {
			part.Slots[i] = c.own(name)
		}
	}
	record.Parts = parts
	return nil
}

// noteReads adds notes about what the copy reads together with the original.
func (c *Copy) noteReads(spec *warrenv1.StackSpec) {
	for program := range c.programs(spec) {
		c.noteIf(!c.GetOpenings().GetOutbound(), "no connections to the outside (see --outbound)")
		container := program.GetTask().GetContainer()
		for _, m := range container.GetMounts() {
			c.noteIf(specs.IsFolderOfNode(m), "the node's %s, read-only, as it is now", m.GetSource())
		}
		for _, u := range container.GetSecrets() {
			c.noteIf(u.GetKind() != specs.FilesKind && c.own(u.GetName()) != u.GetName(),
				"the external %s %s, as it is now", specs.SecretKindName(u.GetKind()), u.GetName())
		}
	}
}
