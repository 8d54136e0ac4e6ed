package folderops

import (
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// unlisted returns the folders that the bind mounts of a request without StackSpec.folders stand for.
// Docker's clients and earlier versions of warrenctl send such requests for the same Compose files. Their
// absolute sources must not replace the data of the stack.
func unlisted(s state.Snapshot, stack string, spec *warrenv1.StackSpec) (all []*warrenv1.FolderSource) {
	byPath, bySource := map[string]*warrenv1.Folder{}, map[string]*warrenv1.Folder{}
	for f := range s.Folders(stack) {
		switch hasVolume := s.VolumeByName(f.GetVolume()) != nil; {
		case hasVolume && f.GetKind() == inVolume:
			byPath[f.GetPath()], bySource[f.GetSource()] = f, f
		case hasVolume, len(f.GetLackingNodes()) > 0:
			byPath[f.GetPath()], bySource[f.GetNodePath()] = f, f
		case f.GetKind() == travels:
			byPath[f.GetPath()] = f
		}
	}
	if len(byPath) == 0 {
		return nil
	}
	paths, sources := map[string]bool{}, map[string]bool{} // of the result
	for _, p := range programs(s, stack, spec) {
		for _, m := range mountsOf(p.spec) {
			source, had := bindSource(m), p.had(m)
			f := bySource[source]
			if was := byPath[had.GetPath()]; was != nil && couldSend(was, source) {
				f = was
			}
			moved := bindSource(had) != "" && bindSource(had) != source // the user has chosen another folder of the nodes
			if f != nil && source != "" && !moved && !specs.IsDockerMount(m) && !paths[f.GetPath()] && !sources[source] {
				paths[f.GetPath()], sources[source] = true, true
				all = append(all, &warrenv1.FolderSource{Path: f.GetPath(), Source: source, MustExist: true})
			}
		}
	}
	return all
}

// couldSend reports whether a client on some computer would send this source for a stored folder.
func couldSend(f *warrenv1.Folder, source string) bool {
	return source == f.GetSource() || ending(f.GetPath()) != "" && endsWith(source, f.GetPath())
}
