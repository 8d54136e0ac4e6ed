package requests

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/reach"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The checks in this file keep a caller from controlling a program with more rights through something
// that the program uses: a volume, a host name, or a page.

// usedObject identifies what a reach.Use names.
type usedObject struct {
	kind reach.Kind
	name string
}

// usage is a program, and one of its uses.
type usage struct {
	program
	use reach.Use
}

// usagesIn returns the uses of all programs.
func usagesIn(s state.Snapshot) map[usedObject][]usage {
	all := map[usedObject][]usage{}
	for p := range programs(s) {
		for _, use := range reach.Of(s, p.spec) {
			if use.Kind == reach.Secret || use.Kind == reach.Volume || use.Kind == reach.Route {
				key := usedObject{use.Kind, use.Name}
				all[key] = append(all[key], usage{p, use})
			}
		}
	}
	return all
}

// usersOf returns the uses of a secret, a volume or a host name. It returns none if no program can have
// more rights than the caller.
func (o operator) usersOf(kind reach.Kind, name string) []usage {
	if !o.reserved {
		return nil
	}
	return o.usages()[usedObject{kind, name}]
}

// checkRestore refuses a restore that replaces the files of a program with more rights than the caller.
// Like a config, a volume can contain commands that the program runs, such as plugins.
func (o operator) checkRestore(before, after *warrenv1.VolumeCopy) error {
	if before.GetHold() != nil || after.GetHold().GetOperation() != warrenv1.VolumeOperation_VOLUME_OPERATION_RESTORE {
		return nil
	}
	if folder := o.Volume(after.GetVolumeId()).GetSpec().GetFolder().GetNodePath(); folder != "" && o.reserved { // also without a service
		clause, whom := o.reservation()
		return refusal.Errorf(refusal.Forbidden, "a restore of volume %s needs access to %s on its node, %s: ask %s",
			after.GetVolumeName(), folder, clause, whom)
	}
	return o.checkVolumeWrite(after.GetVolumeName(), "")
}

// checkMirrorRestore is like checkRestore, for a mirrored volume.
func (o operator) checkMirrorRestore(before, after *warrenv1.Mirror) error {
	if before.GetHold() != nil || after.GetHold().GetOperation() != warrenv1.VolumeOperation_VOLUME_OPERATION_RESTORE {
		return nil
	}
	return o.checkVolumeWrite(after.GetVolumeName(), "")
}

// checkNewUses refuses that a program begins to write to a volume of a program with more rights than the
// caller, or to answer under its host name. A program keeps what it could do before. `then` is the
// state after the request.
func (o operator) checkNewUses(then state.Snapshot, before, after program) (err error) {
	if !o.reserved {
		return nil
	}
	had := reach.Set{}.Add(reach.Of(then, before.spec))
	for _, use := range reach.Of(then, after.spec) {
		switch {
		case had.Covers(use):
		case use.Kind == reach.Volume && use.Mode == reach.Write:
			err = o.checkVolumeWrite(use.Name, after.name)
		case use.Kind == reach.Route && o.Cluster().GetSpec().GetReserveHostAccess():
			err = o.checkNewRoute(use)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkVolumeWrite returns an error if a program other than `writer` mounts the volume, and has more
// rights than the caller.
func (o operator) checkVolumeWrite(volume, writer string) error {
	for _, p := range o.usersOf(reach.Volume, volume) {
		if p.name == writer {
			continue
		}
		if why := o.moreRights(p.program, true); why != "" {
			return refusal.Errorf(refusal.Forbidden, "%s uses volume %s, and %s to let you change its files", p.name, volume, why)
		}
	}
	return nil
}

// checkNewRoute refuses a route for the host name of a program with more rights than the caller. A
// script on any path of the host can use the sessions of this program's users.
func (o operator) checkNewRoute(route reach.Use) error {
	others := o.usersOf(reach.Route, route.Name)
	if slices.ContainsFunc(others, func(other usage) bool { return other.use == route }) {
		return nil // the route only moves to another service
	}
	for _, p := range others {
		if why := o.moreRights(p.program, false); why != "" {
			return refusal.Errorf(refusal.Forbidden, "%s answers for %s, and %s to add %s", p.name, route.Name, why, route.Text)
		}
	}
	return nil
}

// checkMaintenance refuses a new maintenance page for a service with more rights than the caller, for
// the same reason as checkNewRoute.
func (o operator) checkMaintenance(before, after *warrenv1.Service) error {
	if page := after.GetMaintenance().GetPage(); page == "" || page == before.GetMaintenance().GetPage() {
		return nil
	}
	p := serviceProgram(o.Snapshot, before)
	if why := o.moreRights(p, true); why != "" {
		return refusal.Errorf(refusal.Forbidden, "%s %s to set a page, which can contain scripts, or use --message instead of --page", p.name, why)
	}
	return nil
}

// checkNewVolume refuses a new volume that gives programs access to their nodes. `then` is the state
// after the request.
func (o operator) checkNewVolume(then state.Snapshot, spec *warrenv1.VolumeSpec) error {
	if !o.reserved {
		return nil
	}
	clause, whom := o.reservation()
	if folder := specs.NodeFolder(spec.GetOptions()); folder != "" && !reach.IsOffered(o.Snapshot, spec.GetOptions()) {
		return refusal.Errorf(refusal.Forbidden, "volume %s would give access to %s on the nodes, %s: "+
			"ask %s to create the volume; operators can then use it", spec.GetName(), folder, clause, whom)
	}
	folder := spec.GetFolder().GetNodePath()
	if folder == "" {
		return nil
	}
	for p := range programs(o.Snapshot) { // `volume adopt` can create a volume whose name a program has already
		if len(p.HostAccess(then)) > 0 && len(p.HostAccess(o.Snapshot)) == 0 {
			return refusal.Errorf(refusal.Forbidden, "volume %s would give %s access to %s on its node, %s: ask %s to run the command",
				spec.GetName(), p.name, folder, clause, whom)
		}
	}
	return nil
}
