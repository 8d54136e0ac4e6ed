package ingresslink

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/overlay/catalog"
	"github.com/cuemby/warren/internal/agent/tasks/secrets"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// followTimeout limits how long Follow waits for warren-ingress.
	followTimeout = time.Second
	// awayTime is how long warren-ingress may be disconnected before the agent reports to the
	// managers that the node no longer receives web requests. It must be longer than a restart of
	// warren-ingress.
	awayTime = 10 * time.Second
	// keepTime is how long the node keeps the certificates and the secrets of routes after awayTime
	// has ended. If warren-ingress returns later, the managers send them again. Until then,
	// warren-ingress can return even while no manager can be reached.
	keepTime = time.Hour
)

// Names of the values in Options.Kept. The name of a shared file follows filePrefix.
const (
	filePrefix    = "file/"
	settingsValue = "settings"
	versionValue  = "version" // of warren-ingress
)

// Services has the services with routes. The overlay implements it.
type Services interface {
	// WebChanged returns a channel that is readable when WebChanges may return a change.
	WebChanged() <-chan struct{}
	// WebChanges returns the changes since the last call. It returns false until the agent knows
	// the tasks of this node.
	WebChanges() (catalog.WebChange, bool)
	// HasService reports whether a service exists.
	HasService(id string) bool
}

// Options configures a Hub.
type Options struct {
	// Kept has the values that survive a restart of the agent.
	Kept *secrets.Files
	// Logs stores the access logs.
	Logs *logs.Store
	// Write stores a file for all nodes with warren-ingress. Its errors are a *connect.Error.
	Write func(ctx context.Context, file *warrenv1.PutSharedFileRequest) error
	// Changed is called when Version or OverdueCertificates has changed. It must not block or call
	// the Hub.
	Changed func()
	Logger  *slog.Logger
}

// Hub connects the warren-ingress processes on this machine to the cluster. Usually there is one
// process. During an upgrade, there are two. A Hub is safe for concurrent use.
type Hub struct {
	Options
	serving  sync.RWMutex  // held for reading by each call of the socket
	stopping chan struct{} // closed when Serve must end
	// requestsChanged is readable if `requests` may contain unsent counts.
	requestsChanged chan struct{}

	mu        sync.Mutex
	source    Services // nil until Run is called
	complete  bool     // `services` contains all services
	services  map[string]*warrenv1.WebService
	incoming  map[string]struct{} // names of a full set of files that is being received; else nil
	processes []*process          // the newest is the last
	version   string
	away      *time.Timer // see startAway; nil while a process is connected
	// settingsReceived is set if a manager has sent the settings since the machine was started.
	// Until then, another node may manage the certificates, and the files from the disk may be old.
	settingsReceived bool
	// certificates has the states that the newest process has reported, by host. It also contains
	// hosts that have no route any more.
	certificates map[string]*warrenv1.CertificateState
	renewals     uint64 // the number of the last renewal
	requests     map[requestSource]*keptRequests
	answered     map[string]Answered  // by the id of the service
	outcomes     map[string]*outcomes // by the id of the service
	noOutcomes   bool                 // warren-ingress is too old to report outcomes

	// logging protects the writers of access logs. While lines are written, which can take long on
	// a slow disk, changes of tasks must not wait. Lock it after mu.
	logging sync.Mutex
	writers map[string]*logs.Writer
}

// New returns a hub that knows the files, the settings and the version of warren-ingress from the
// earlier agent process.
func New(o Options) *Hub {
	version, _ := o.Kept.Get(versionValue)
	_, received := o.Kept.Get(settingsValue)
	return &Hub{
		Options: o, stopping: make(chan struct{}), version: string(version), settingsReceived: received,
		services: map[string]*warrenv1.WebService{}, writers: map[string]*logs.Writer{},
		certificates: map[string]*warrenv1.CertificateState{}, answered: map[string]Answered{}, outcomes: map[string]*outcomes{},
		requests: map[requestSource]*keptRequests{}, requestsChanged: make(chan struct{}, 1),
	}
}

// Run sends the changes of services to warren-ingress until ctx ends.
func (h *Hub) Run(ctx context.Context, services Services) {
	h.mu.Lock()
	h.source = services
	if len(h.processes) == 0 {
		h.startAway()
	}
	h.mu.Unlock()
	var keeping sync.WaitGroup
	keeping.Go(func() { h.Kept.Run(ctx, h.loaded) })
	defer h.stop()
	defer keeping.Wait()
	for {
		h.mu.Lock()
		h.pull()
		h.mu.Unlock()
		select {
		case <-services.WebChanged():
		case <-ctx.Done():
			return
		}
	}
}

func (h *Hub) stop() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopAway()
	h.logging.Lock()
	defer h.logging.Unlock()
	for id, w := range h.writers {
		w.Close()
		delete(h.writers, id)
	}
}

// pull applies the changes of services. The caller holds h.mu.
func (h *Hub) pull() {
	if h.source == nil {
		return
	}
	change, complete := h.source.WebChanges()
	if !complete {
		return
	}
	for _, s := range change.Services {
		if id := s.GetServiceId(); !proto.Equal(h.services[id], s) {
			h.services[id] = s
			h.mark(func(d *due) { d.services[id] = struct{}{} })
		}
	}
	for _, id := range change.Removed {
		if _, known := h.services[id]; known {
			delete(h.services, id)
			h.mark(func(d *due) { d.services[id] = struct{}{} })
		}
		h.closeWriter(id)
	}
	for _, id := range change.Deleted {
		h.removeLog(id)
	}
	if change.Resynced {
		h.removeStaleLogs()
	}
	if !h.complete {
		h.complete = true
		h.mark(func(*due) {})
	}
}

// mark calls `change` for each process, to add something to the process's next update. Then it
// wakes the sender of the process. The caller holds h.mu.
func (h *Hub) mark(change func(*due)) {
	for _, p := range h.processes {
		change(&p.due)
		p.wakeSender()
	}
}

// Follow waits until warren-ingress applies all changes of services that the overlay has received:
// from then on, no new request goes to a withdrawn task. Follow returns after at most
// followTimeout, and at once if no process is connected. If a process does not confirm its updates
// in time, later calls do not wait for this process until it has confirmed all of them.
func (h *Hub) Follow(ctx context.Context) {
	h.mu.Lock()
	h.pull()
	waits := map[*process]<-chan struct{}{}
	for _, p := range h.processes {
		if done := p.settled(); done != nil && h.complete && !p.late {
			waits[p] = done
		}
	}
	h.mu.Unlock()
	if len(waits) == 0 {
		return
	}
	patience := time.NewTimer(followTimeout)
	defer patience.Stop()
	for p, done := range waits {
		select {
		case <-done:
		case <-ctx.Done():
			return
		case <-patience.C:
			h.mu.Lock()
			p.late = true
			h.mu.Unlock()
			h.Logger.Warn("warren-ingress does not confirm changes in time; it may send requests to tasks that stop", "version", p.version)
			return
		}
	}
}

// Receive implements session.Ingress.
func (h *Hub) Receive(m *warrenv1.SharedFiles) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if m.GetFull() {
		h.incoming = map[string]struct{}{}
	}
	for _, f := range m.GetFiles() {
		if h.Kept.Put(filePrefix+f.GetName(), f.GetContent()) {
			h.markFile(f.GetName())
		}
		if h.incoming != nil {
			h.incoming[f.GetName()] = struct{}{}
		}
	}
	for _, name := range m.GetRemoved() {
		h.deleteFile(name)
	}
	if m.GetSettings() != nil {
		h.setSettings(m.GetSettings())
	}
	if m.GetMore() || h.incoming == nil {
		return
	}
	for _, name := range h.files() {
		if _, came := h.incoming[name]; !came {
			h.deleteFile(name)
		}
	}
	h.incoming = nil
	h.Kept.SetCurrent()
}

func (h *Hub) setSettings(settings *warrenv1.IngressSettings) {
	value, err := proto.MarshalOptions{Deterministic: true}.Marshal(settings)
	if err != nil {
		h.Logger.Error("cannot keep the settings of warren-ingress", "error", err)
		return
	}
	if h.Kept.Put(settingsValue, value) || !h.settingsReceived {
		h.settingsReceived = true
		h.mark(func(d *due) { d.settings = true })
		for _, state := range h.certificates {
			if state.GetOverdue() { // another node may manage the certificates now
				h.Changed()
				break
			}
		}
	}
}

// settings returns the current settings. They are empty until a manager has sent them.
func (h *Hub) settings() *warrenv1.IngressSettings {
	settings := new(warrenv1.IngressSettings)
	value, _ := h.Kept.Get(settingsValue)
	if err := proto.Unmarshal(value, settings); err != nil {
		h.Logger.Error("ignoring unreadable settings of warren-ingress", "error", err)
		return new(warrenv1.IngressSettings)
	}
	settings.ManagesCertificates = settings.ManagesCertificates && h.settingsReceived
	return settings
}

// files returns the names of all shared files, sorted.
func (h *Hub) files() []string {
	names := h.Kept.Names(filePrefix)
	for i, name := range names {
		names[i] = strings.TrimPrefix(name, filePrefix)
	}
	slices.Sort(names)
	return names
}

func (h *Hub) deleteFile(name string) {
	if h.Kept.Delete(filePrefix + name) {
		h.markFile(name)
	}
}

func (h *Hub) markFile(name string) {
	h.mark(func(d *due) { d.files[name] = struct{}{} })
}

// loaded is called with the names of values that were read from the disk after a reboot.
func (h *Hub) loaded(names []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range names {
		if file, is := strings.CutPrefix(name, filePrefix); is {
			h.markFile(file)
		}
	}
	h.mark(func(d *due) { d.settings = true })
}

// Configure implements session.Ingress.
func (h *Hub) Configure(where warrenv1.SecretsOnNodes) { h.Kept.Configure(where) }

// Forget deletes the files, the settings and the access logs. It is called when the node has left
// its cluster. warren-ingress then has no certificates any more.
func (h *Hub) Forget() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	files := h.files()
	err := h.Kept.Forget()
	for _, name := range files {
		h.markFile(name)
	}
	h.mark(func(d *due) { d.settings = true })
	if h.version != "" {
		h.Kept.Put(versionValue, []byte(h.version))
	}
	h.incoming = nil
	clear(h.certificates)
	services, listErr := h.Logs.ListAccess()
	for _, id := range services {
		h.removeLog(id)
	}
	return errors.Join(err, listErr)
}

// Version returns the version of warren-ingress, or "" if it does not run on this machine. After
// warren-ingress has disconnected, Version still returns its version for awayTime. So a restart of
// warren-ingress or of the agent does not change the result.
func (h *Hub) Version() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.version
}

func (h *Hub) setVersion(version string) {
	if h.version == version {
		return
	}
	h.version = version
	if version == "" {
		h.Kept.Delete(versionValue)
	} else {
		h.Kept.Put(versionValue, []byte(version))
	}
	h.Changed()
}

// startAway clears the version after awayTime, and deletes the shared files after keepTime. The
// caller holds h.mu.
func (h *Hub) startAway() {
	h.stopAway()
	first := awayTime
	if h.version == "" {
		first = keepTime
	}
	var timer *time.Timer
	timer = time.AfterFunc(first, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		switch {
		case h.away != timer: // a process has connected in the meantime
		case h.version != "":
			h.setVersion("")
			timer.Reset(keepTime)
		default:
			h.away = nil
			h.dropFiles()
		}
	})
	h.away = timer
}

// dropFiles deletes the shared files and the settings from this node. The settings must not remain
// without the files: if they say that this node manages the certificates, warren-ingress would
// obtain all certificates again. The managers send both when warren-ingress returns. The caller
// holds h.mu.
func (h *Hub) dropFiles() {
	h.Kept.Delete(settingsValue)
	for _, name := range h.files() {
		h.deleteFile(name)
	}
}

func (h *Hub) stopAway() {
	if h.away != nil {
		h.away.Stop()
		h.away = nil
	}
}

// errNotRunning is returned while no process is connected.
var errNotRunning = errors.New("warren-ingress does not run on this node: see `systemctl status warren-ingress` there")

// Certificates implements session.Ingress. It returns the certificates of all routes, ordered by
// host.
func (h *Hub) Certificates() ([]*warrenv1.CertificateState, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.processes) == 0 {
		return nil, errNotRunning
	}
	hosts := map[string]struct{}{}
	for _, s := range h.services {
		for _, r := range s.GetRoutes() {
			hosts[r.GetHost()] = struct{}{}
		}
	}
	for _, r := range h.settings().GetDashboard().GetRoutes() {
		hosts[r.GetHost()] = struct{}{}
	}
	maps.DeleteFunc(h.certificates, func(host string, _ *warrenv1.CertificateState) bool {
		_, routed := hosts[host]
		return !routed && h.complete
	})
	states := make([]*warrenv1.CertificateState, 0, len(h.certificates))
	for _, host := range slices.Sorted(maps.Keys(h.certificates)) {
		states = append(states, h.certificates[host])
	}
	return states, nil
}

// maxOverdue limits how many certificates the managers receive, as in
// NodeFacts.overdue_certificates.
const maxOverdue = 100

// OverdueCertificates returns the certificates that were not renewed, if this node manages the
// certificates.
func (h *Hub) OverdueCertificates() (overdue []*warrenv1.CertificateState) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.settings().GetManagesCertificates() {
		return nil
	}
	for _, host := range slices.Sorted(maps.Keys(h.certificates)) {
		if state := h.certificates[host]; state.GetOverdue() && len(overdue) < maxOverdue {
			state = proto.CloneOf(state)
			state.RetryAt = nil // otherwise, each attempt would change the node in the managers' state
			overdue = append(overdue, state)
		}
	}
	return overdue
}

// Renew implements session.Ingress.
func (h *Hub) Renew(ctx context.Context, host string, revoke bool) (*warrenv1.CertificateState, error) {
	h.mu.Lock()
	if len(h.processes) == 0 {
		h.mu.Unlock()
		return nil, errNotRunning
	}
	p := h.processes[len(h.processes)-1]
	h.renewals++
	id, answer := h.renewals, make(chan *warrenv1.RenewedCertificate, 1)
	p.renewing[id] = answer
	p.due.renewals = append(p.due.renewals, &warrenv1.RenewCertificate{Id: id, Host: host, Revoke: revoke})
	p.wakeSender()
	h.mu.Unlock()
	defer func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(p.renewing, id)
	}()
	select {
	case renewed := <-answer:
		if renewed.GetError() != "" {
			return nil, errors.New(renewed.GetError())
		}
		return renewed.GetCertificate(), nil
	case <-p.ended:
		return nil, errors.New("warren-ingress has ended before the certificate was renewed: try again")
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
