package reach

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Spec is a *warrenv1.ServiceSpec, a *warrenv1.ScheduleSpec or a *warrenv1.VolumeSpec.
type Spec interface {
	GetName() string
	GetLabels() map[string]string
}

// Of returns everything that a spec reaches in the state s. A use can appear several times.
//
// The spec of a service must be admitted, because admission finds the services that its routes call.
// Volumes are looked up in the state, as for the tasks on the nodes. The copy of their settings in a
// mount is not enough: a schedule has none, and a service has only that of its first slot.
func Of(s state.Snapshot, spec Spec) []Use {
	l := &list{Snapshot: s}
	switch spec := spec.(type) {
	case *warrenv1.ServiceSpec:
		l.service(spec, owner{name: spec.GetName()})
	case *warrenv1.ScheduleSpec:
		l.backup(spec)
		l.service(spec.GetJob(), owner{name: spec.GetName(), nextRun: s.Schedule(spec.GetName()).GetLastRun() + 1})
	case *warrenv1.VolumeSpec:
		l.volume(spec.GetName(), Write, "")
		l.storage(spec.GetOptions(), Write, "")
	}
	return l.uses
}

// HostAccess returns the names of the uses of the kind Node.
func HostAccess(s state.Snapshot, spec Spec) (access []string) {
	for _, u := range Of(s, spec) {
		if u.Kind == Node {
			access = append(access, u.Name)
		}
	}
	return access
}

// list collects the uses of one spec.
type list struct {
	state.Snapshot
	uses []Use
	// folders are the paths on the nodes for which the mounted volumes stand.
	folders []string
}

func (l *list) add(kind Kind, name, text string) {
	l.uses = append(l.uses, Use{Kind: kind, Name: name, Text: text})
}

func (l *list) secret(kind warrenv1.SecretKind, name string, mode Mode) {
	if name != "" {
		text := specs.SecretKindName(kind) + " " + name
		l.uses = append(l.uses, Use{Kind: Secret, Name: specs.SecretID(kind, name), Text: text, Mode: mode})
	}
}

func (l *list) service(spec *warrenv1.ServiceSpec, of owner) {
	if spec == nil {
		return
	}
	task, stack := spec.GetTask(), spec.GetLabels()[specs.StackLabel]
	l.add(Stack, stack, fmt.Sprintf("the label %s=%s", specs.StackLabel, stack))
	for _, image := range specs.Images(task) {
		l.add(Image, image, "image "+image[strings.IndexByte(image, '@')+1:]) // a digest decides alone
	}
	for _, r := range spec.GetRoutes() {
		l.route(stack, r)
	}
	l.otherServices(spec)
	l.networks(spec)
	for _, u := range task.GetContainer().GetSecrets() {
		l.secret(u.GetKind(), u.GetName(), Read)
	}
	for _, m := range task.GetContainer().GetMounts() {
		l.mount(m, of)
	}
	l.node(task)
}

func (l *list) backup(spec *warrenv1.ScheduleSpec) {
	b, volume := specs.BackupOf(spec), spec.GetVolumeBackup().GetVolume()
	if b == nil {
		return
	}
	what := "volume " + volume
	if stack := spec.GetStackBackup().GetStack(); stack != "" {
		what = "stack " + stack
	}
	l.add(Backup, b.GetTo(), fmt.Sprintf("backups of %s to %s %s", what, b.GetTo(), b.GetS3().GetEndpoint()))
	l.secret(warrenv1.SecretKind_SECRET_KIND_SECRET, b.GetPassphraseSecret(), Indirect)
	l.secret(warrenv1.SecretKind_SECRET_KIND_SECRET, b.GetS3().GetCredentialsSecret(), Indirect)
	if volume != "" {
		l.volume(volume, Indirect, "")
	}
}

func (l *list) otherServices(spec *warrenv1.ServiceSpec) {
	provider := func(what, name string) {
		if name != "" {
			l.add(Provider, name, "the "+what+" of service "+name)
		}
	}
	sharing := spec.GetTask().GetSharing()
	provider("network", sharing.GetNetwork())
	provider("processes", specs.ProviderOf(sharing.GetPid()))
	provider("IPC", specs.ProviderOf(sharing.GetIpc()))
	for _, name := range sharing.GetVolumesFrom() {
		provider("volumes", name)
	}
	for _, d := range spec.GetDependsOn() {
		l.add(Dependency, d.GetService(), "the state of service "+d.GetService())
	}
}

// networks adds the networks, and the aliases and addresses that can hide those outside the cluster. A
// hostname with a dot cannot: nodes resolve it only within its stack.
func (l *list) networks(spec *warrenv1.ServiceSpec) {
	for name := range specs.Networks(spec) {
		l.add(Network, name, "network "+name)
	}
	for _, a := range spec.GetNetworks() {
		for _, alias := range a.GetAliases() {
			if strings.Contains(alias, ".") {
				l.add(Alias, a.GetNetwork(), "the alias "+alias+" on the shared network "+a.GetNetwork())
			}
		}
		for _, address := range a.GetAddresses() {
			l.add(Address, a.GetNetwork(), "the address "+address+" on the shared network "+a.GetNetwork())
		}
	}
}

// route adds what warren-ingress uses for a route. Clients receive the answers of backends, so their
// texts contain everything that decides which request is sent.
func (l *list) route(stack string, r *warrenv1.Route) {
	backend := func(b *warrenv1.RouteBackend, text string) {
		l.uses = append(l.uses, Use{Kind: Backend, Name: b.GetService(), Text: text, Stack: b.GetStack()})
	}
	if auth := r.GetForwardAuth(); auth.GetBackend() != nil || auth.GetUrl() != "" {
		backend(auth.GetBackend(), l.authText(stack, auth))
	}
	for _, page := range r.GetErrorPages() {
		if b := page.GetBackend(); b != nil {
			backend(b, "the error page "+specs.BackendText(b))
		}
		l.secret(warrenv1.SecretKind_SECRET_KIND_CONFIG, page.GetConfig(), Read)
	}
	l.add(Route, r.GetHost(), "the route "+specs.RouteAddress(r))
	l.secret(warrenv1.SecretKind_SECRET_KIND_SECRET, r.GetAuthSecret(), Indirect)
	l.secret(warrenv1.SecretKind_SECRET_KIND_SECRET, r.GetCertificateSecret(), Indirect)
}

// authText describes an auth service. The name of a middleware stands for whatever another stack
// defines. But a definition in the route's own stack takes precedence, so its target counts.
func (l *list) authText(stack string, auth *warrenv1.ForwardAuth) string {
	text := "the auth service " + specs.BackendText(auth.GetBackend())
	if names := auth.GetMiddlewares(); len(names) > 0 && !l.defines(stack, names) {
		text = "the middleware " + strings.Join(names, ", ")
	} else if auth.GetUrl() != "" {
		text = "the auth service at " + auth.GetUrl()
	}
	if strings.HasPrefix(auth.GetSignIn(), "/") {
		text += " with its page " + auth.GetSignIn()
	}
	return text
}

// defines reports whether a service of a stack defines one of the middlewares with an auth service.
func (l *list) defines(stack string, middlewares []string) bool {
	named := func(shared *warrenv1.SharedAuth) bool {
		asks := shared.GetAuth().GetBackend() != nil || shared.GetAuth().GetUrl() != ""
		return asks && slices.Contains(middlewares, shared.GetName())
	}
	for service := range l.Services() {
		spec := service.GetSpec()
		if slices.ContainsFunc(spec.GetSharedAuths(), named) && spec.GetLabels()[specs.StackLabel] == stack {
			return true
		}
	}
	return false
}
