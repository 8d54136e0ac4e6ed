package session

import (
	"slices"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxListed limits the objects in one report about a list.
const maxListed = 5000

// reportedList is what the manager of a session knows about a list of the node, such as its kept
// output.
type reportedList[T proto.Message] struct {
	id    func(T) string
	known map[string]T // by id; nil before the first report
}

// listChanges is a report about a list. If `full` is set, the manager forgets what it knows.
type listChanges[T proto.Message] struct {
	full    bool
	changed []T
	deleted []string
}

// next returns the changes for one report. The result is empty if the manager knows the whole list.
func (r *reportedList[T]) next(list []T) listChanges[T] {
	report, size := listChanges[T]{full: r.known == nil}, 0
	if r.known == nil {
		r.known = map[string]T{}
	}
	left := map[string]bool{}
	for _, item := range list {
		id := r.id(item)
		left[id] = true
		before, known := r.known[id]
		if len(report.changed) >= maxListed || size > maxReportBytes || known && proto.Equal(before, item) {
			continue
		}
		report.changed = append(report.changed, item)
		size += proto.Size(item)
		r.known[id] = item
	}
	for id := range r.known {
		if len(report.deleted) < maxListed && !left[id] {
			report.deleted = append(report.deleted, id)
			delete(r.known, id)
		}
	}
	return report
}

// empty reports whether the report contains no change of the list.
func (c listChanges[T]) empty() bool { return len(c.changed)+len(c.deleted) == 0 }

// sendKept reports the changes of the node's kept output.
func (s *session) sendKept() error {
	if s.kept == nil {
		return nil
	}
	services := s.Logs.KeptServices()
	for report := s.kept.next(services); !report.empty(); report = s.kept.next(services) {
		message := &warrenv1.KeptOutput{Full: report.full, Services: report.changed, Deleted: report.deleted}
		if err := s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_KeptOutput{KeptOutput: message}}); err != nil {
			return err
		}
	}
	return nil
}

// sendHeld reports the changes of the node's images. The first report is sent even if the node has no
// image: the manager then knows this.
func (s *session) sendHeld() error {
	if s.held == nil {
		return nil
	}
	images, missing, known := s.Images.Held()
	if !known {
		return nil // the channel of HeldChanged becomes readable when the list is known
	}
	equal := func(a, b *warrenv1.MissingImage) bool { return proto.Equal(a, b) }
	for report := s.held.next(images); report.full || !report.empty() || !slices.EqualFunc(s.missing, missing, equal); report = s.held.next(images) {
		s.missing = missing
		message := &warrenv1.HeldImages{Full: report.full, Images: report.changed, Deleted: report.deleted, Missing: missing}
		if err := s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_HeldImages{HeldImages: message}}); err != nil {
			return err
		}
	}
	return nil
}
