package ingresslink

import (
	"context"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// writeAccess stores lines of access logs. It drops the lines of services that do not exist any
// more.
func (h *Hub) writeAccess(all *warrenv1.AccessLines) {
	lines := map[string][][]byte{}
	for _, l := range all.GetLines() {
		lines[l.GetServiceId()] = append(lines[l.GetServiceId()], l.GetLine())
	}
	h.mu.Lock()
	services := h.source
	h.countAnswered(all.GetLines())
	h.countOutcomes(all.GetLines())
	h.mu.Unlock()
	h.logging.Lock()
	defer h.logging.Unlock()
	for id, of := range lines {
		if h.openWriter(services, id) {
			h.writers[id].WriteLines(of)
		}
	}
}

// ReadAccess implements session.Ingress.
func (h *Hub) ReadAccess(ctx context.Context, service string, selection *warrenv1.LogSelection, emit func(lines []*warrenv1.LogLine, caughtUp bool) error) error {
	return h.Logs.ReadAccess(ctx, service, selection, emit)
}

// openWriter opens the access log of a service. It returns false if that is not possible. The
// caller holds h.logging.
func (h *Hub) openWriter(services Services, id string) bool {
	if h.writers[id] != nil {
		return true
	}
	if services == nil || !services.HasService(id) {
		return false
	}
	w, err := h.Logs.AccessWriter(id)
	if err != nil {
		h.Logger.Error("cannot write the access log of a service", "service", id, "error", err)
		return false
	}
	h.writers[id] = w
	return true
}

func (h *Hub) closeWriter(id string) {
	h.logging.Lock()
	defer h.logging.Unlock()
	if w := h.writers[id]; w != nil {
		w.Close()
		delete(h.writers, id)
	}
}

func (h *Hub) removeLog(id string) {
	h.closeWriter(id)
	if err := h.Logs.RemoveAccess(id); err != nil {
		h.Logger.Error("cannot remove the access log of a deleted service", "service", id, "error", err)
	}
}

// removeStaleLogs removes the access logs of services that were deleted while the agent was away.
func (h *Hub) removeStaleLogs() {
	services, err := h.Logs.ListAccess()
	if err != nil {
		h.Logger.Error("cannot find access logs of deleted services", "error", err)
	}
	for _, id := range services {
		if !h.source.HasService(id) {
			h.removeLog(id)
		}
	}
}
