package compose

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// converter converts a project of compose-go to the specs of a stack.
type converter struct {
	*reader
	root  *entry
	stack *Stack
	// services maps the keys of services in the files to their full names, such as web to shop_web.
	// networks does the same for networks.
	services, networks map[string]string
	// links contains the additional aliases of each service: other services define them with their
	// key "links".
	links map[string][]string
	// damaged reports whether wrong parts of the files were removed before the conversion. If so,
	// the converter does not report missing things, because they may have been in the removed
	// parts.
	damaged bool
	// leftOut contains the services that Warren does not need, and cronjobZone the time zone of one
	// of them: see the method cronjobs.
	leftOut     map[string]bool
	cronjobZone string
	// middlewares contains the labels of all services that define middlewares of Traefik: see the
	// method proxies.
	middlewares traefikLabels
	// servers contains the services of Traefik as SERVICE[:PORT], by their name in lower case.
	servers map[string]string
	// entryPoints contains the middlewares that Traefik in the same stack applies to all routers of an
	// entry point, by the name of the entry point in lower case.
	entryPoints map[string][]string
	// onlyEnabled is set if this Traefik ignores services without the label traefik.enable=true.
	onlyEnabled bool
	// receivers contains what the top of the files says about alerts: see the method topAlerts.
	receivers []*entry
	// converted contains the services that were converted so far, by key.
	converted map[string]*serviceConverter
	// written contains the sources of bind mounts that are not relative in the files: see pathOf.
	written map[string]string
}

// convert returns the stack that the project describes.
func (r *reader) convert(project *types.Project, root *entry) *Stack {
	active := *root
	active.keys = maps.Clone(root.keys)
	if services := root.at("services"); services != nil {
		s := *services
		s.keys = maps.Clone(s.keys)
		maps.DeleteFunc(s.keys, func(name string, _ *entry) bool { _, ok := project.Services[name]; return !ok })
		active.keys["services"] = &s
	}
	c := &converter{
		reader: r, root: &active, damaged: len(r.problems) > 0, services: map[string]string{}, networks: map[string]string{}, links: map[string][]string{}, leftOut: map[string]bool{},
		stack: &Stack{Name: project.Name, Spec: &warrenv1.StackSpec{ReplicasInFiles: map[string]bool{}}, project: project, fields: map[string]Position{}, keys: map[string]string{}},
	}
	c.stack.local = map[string]string{}
	c.stack.fields["spec"] = Position{File: root.File}
	written, _ := root.at("name").string()
	c.stack.NamedInFiles = written != ""
	if len(project.Services) == 0 && !c.damaged {
		if len(project.DisabledServices) > 0 {
			r.problem(root.near("services"), "every service has a profile: add %s",
				profileChoices(slices.Collect(maps.Values(project.DisabledServices))...))
		} else {
			r.problem(root.near("services"), "the stack has no services")
		}
	}
	c.converted = map[string]*serviceConverter{}
	c.unsupported()
	c.names(project)
	c.cronjobs(project)
	c.proxies(project)
	c.topMirror()
	c.objects(project)
	c.topAlerts()
	for _, name := range slices.Sorted(maps.Keys(project.Services)) {
		service := project.Services[name]
		r.resolve(c.root.at("services", name), &service)
		service.Profiles = nil // so that the result of YAML needs no profiles
		project.Services[name] = service
		if !c.leftOut[name] {
			c.service(name, &service)
		}
	}
	c.completeSharing()
	c.noteSharedGPUs()
	c.sharedRoutes()
	c.routeBackends()
	c.orderBuilds()
	c.forgetNames(project)
	return c.stack
}

// forgetNames removes the names that begin with the name of the stack, unless a file sets them.
// Otherwise, if the result of the method YAML were deployed under another name, the new stack would
// use the volumes of the first stack. `docker stack config` removes these names, too.
func (c *converter) forgetNames(project *types.Project) {
	follows := func(section, key string, external types.External) bool {
		return !bool(external) && c.root.at(section, key, "name") == nil
	}
	for key, n := range project.Networks {
		if follows("networks", key, n.External) {
			n.Name = ""
			project.Networks[key] = n
		}
	}
	for key, v := range project.Volumes {
		if follows("volumes", key, v.External) {
			v.Name = ""
			project.Volumes[key] = v
		}
	}
	for key, s := range project.Secrets {
		if follows("secrets", key, s.External) {
			s.Name = ""
			project.Secrets[key] = s
		}
	}
	for key, s := range project.Configs {
		if follows("configs", key, s.External) {
			s.Name = ""
			project.Configs[key] = s
		}
	}
}

// unsupported reports the keys that Warren ignores or refuses.
func (c *converter) unsupported() {
	for _, key := range Keys {
		if key.Use == Applied && !c.turnedOff(key.Name()) || key.Path == buildKey && c.options.Build {
			continue
		}
		var found []*entry
		key.each(c.root, func(e *entry) {
			if e.keys == nil && e.items == nil && (e.value == nil || slices.Contains(key.Same, fmt.Sprint(e.value))) {
				return
			}
			found = append(found, e)
		})
		if len(found) == 0 {
			continue
		}
		if key.Use == Refused && !c.ignores(key.Name()) {
			for _, e := range found {
				c.refuse(e.Position, key.Name(), e.setting(key.Name()), key.Text)
			}
			continue
		}
		text := key.Name() + " is ignored: " + key.Text
		if key.Use != Ignored {
			text = key.Name() + " is ignored, because --ignore names it"
		}
		if len(found) > 1 {
			text += fmt.Sprintf(" (%d times)", len(found))
		}
		c.note(found[0].Position, key.Name(), "%s", text)
	}
}

// ignores reports whether the caller wants a refused key to be ignored.
func (r *reader) ignores(key string) bool {
	return slices.ContainsFunc(r.options.Ignore, func(name string) bool {
		return name == key || strings.HasPrefix(key, name+".") || strings.HasSuffix(key, "."+name)
	})
}

// turnedOff reports whether the caller wants a key to be ignored although Warren can apply it.
func (r *reader) turnedOff(key string) bool {
	return slices.Contains(optionalKeys, key) && r.ignores(key)
}

// setting returns the key and its value in the form of the file, such as "ipc: host". If the value
// is a list or a mapping, it returns only the key.
func (e *entry) setting(key string) string {
	if e.keys != nil || e.items != nil {
		return key
	}
	return fmt.Sprintf("%s: %v", key, e.value)
}

// refuse reports a setting that Warren does not have, or notes that it is ignored.
func (r *reader) refuse(at Position, key, setting, instead string) {
	if r.ignores(key) {
		r.note(at, key, "%s is ignored, because --ignore names it", setting)
		return
	}
	r.problem(at, "%s is not possible: %s; --ignore %s ignores the key", setting, instead, key)
}

// labels returns the given labels and the label that marks the objects of the stack.
func (c *converter) labels(given map[string]string) map[string]string {
	labels := maps.Clone(given)
	if labels == nil {
		labels = map[string]string{}
	}
	labels[specs.StackLabel] = c.stack.Name
	return labels
}

// name matches the valid names of services and networks.
var name = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[a-z0-9]([a-z0-9_-]{0,61}[a-z0-9])?$`)
})

var notInNames = regexp.MustCompile(`[^a-z0-9_-]+`)

// AdaptName returns the name of a service or a network in Warren, which is as similar as possible
// to the given name. The result can be too long, or empty.
func AdaptName(given string) string {
	return strings.Trim(notInNames.ReplaceAllString(strings.ToLower(given), "-"), "-_")
}

// adapted returns the result of AdaptName. It reports a name that is not possible.
func (c *converter) adapted(at Position, what, given string) string {
	adapted := AdaptName(given)
	switch {
	case given == "":
		c.problem(at, "the name of the %s is empty", what)
	case len(adapted) > 63:
		c.problem(at, "the %s is named %s, which has %d characters, but at most 63 are possible: use a shorter name", what, adapted, len(adapted))
	case !name().MatchString(adapted):
		c.problem(at, "%q cannot be the name of a %s: use a-z, 0-9, - and _", given, what)
	case adapted != given:
		c.note(at, given, "the %s is named %s, because names consist of a-z, 0-9, - and _", what, adapted)
	}
	return adapted
}

// names chooses the names of the services and collects their links.
func (c *converter) names(project *types.Project) {
	taken := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(project.Services)) {
		at := c.root.near("services", key)
		full := c.adapted(at, "service", c.stack.Name+"_"+key)
		if other, ok := taken[full]; ok {
			c.problem(at, "the services %s and %s would both be named %s: rename one of them", other, key, full)
		}
		taken[full], c.services[key] = key, full
		for _, link := range project.Services[key].Links {
			if target, alias, ok := strings.Cut(link, ":"); ok && alias != target {
				c.links[target] = append(c.links[target], alias)
			}
		}
	}
}

// objects converts the networks, volumes, secrets and configs, and removes unused networks and
// volumes from the project. The stack does not need the volumes of services that are left out. But
// it keeps their networks, because other stacks may use them: often, the stack of Traefik declares
// the network for all others.
func (c *converter) objects(project *types.Project) {
	usedNetworks := map[string]bool{}
	usedVolumes := map[string]bool{} // the values report whether the stack needs the volumes
	for name, service := range project.Services {
		c.misplacedMirrors(name, service)
		for _, container := range containers(service) {
			for network := range container.Networks {
				usedNetworks[network] = true
			}
			for _, v := range container.Volumes {
				if v.Type == types.VolumeTypeVolume {
					usedVolumes[v.Source] = usedVolumes[v.Source] || !c.leftOut[name]
				}
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(project.Networks)) {
		n, at := project.Networks[key], c.root.near("networks", key, "name")
		if !usedNetworks[key] {
			delete(project.Networks, key)
			continue
		}
		if bool(n.External) && networkModes[n.Name] != 0 || n.Name == "bridge" {
			c.networks[key] = n.Name
			continue
		}
		c.networks[key] = c.adapted(at, "network", n.Name)
		if n.External {
			continue
		}
		c.stack.WantsIPv6 = c.stack.WantsIPv6 || n.EnableIPv6 != nil && *n.EnableIPv6
		c.stack.fields[fmt.Sprintf("spec.networks[%d]", len(c.stack.Spec.Networks))] = at
		c.stack.Spec.Networks = append(c.stack.Spec.Networks, &warrenv1.NetworkSpec{
			Name: c.networks[key], Labels: c.labels(n.Labels), Internal: n.Internal && !c.turnedOff("internal"),
			EnableIpv6: n.EnableIPv6,
		})
	}
	for _, key := range slices.Sorted(maps.Keys(project.Volumes)) {
		v, at := project.Volumes[key], c.root.near("volumes", key)
		if v.Driver != "" && v.Driver != "local" { // refused or ignored, and its options with it
			v.Driver, v.DriverOpts = "", nil
			project.Volumes[key] = v
		}
		needed, used := usedVolumes[key]
		size := c.mirrorSize(key, v)
		switch {
		case !used:
			delete(project.Volumes, key)
		case !needed:
		case strings.Contains(v.Name, "{{"): // each replica has its own, which its first task creates
		case bool(v.External):
			c.stack.fields[fmt.Sprintf("spec.external_volumes[%d]", len(c.stack.Spec.ExternalVolumes))] = at
			c.stack.Spec.ExternalVolumes = append(c.stack.Spec.ExternalVolumes, v.Name)
		default:
			c.stack.fields[fmt.Sprintf("spec.volumes[%d]", len(c.stack.Spec.Volumes))] = at
			spec := &warrenv1.VolumeSpec{Name: v.Name, Options: v.DriverOpts, Labels: c.labels(v.Labels), Mirrored: size > 0, SizeBytes: size}
			for _, p := range specs.CheckVolume(spec) {
				c.problem(at, "volume %s: %s", key, p.Message)
				v.DriverOpts = nil // otherwise each service that uses the volume has the same problem
				project.Volumes[key] = v
			}
			c.stack.Spec.Volumes = append(c.stack.Spec.Volumes, spec)
		}
	}
	forBuilds := buildSecrets(project)
	for _, key := range slices.Sorted(maps.Keys(project.Secrets)) {
		if forBuilds[key] {
			continue
		}
		c.secret("secrets", key, types.FileObjectConfig(project.Secrets[key]))
	}
	for _, key := range slices.Sorted(maps.Keys(project.Configs)) {
		c.secret("configs", key, types.FileObjectConfig(project.Configs[key]))
	}
}

// These are the limits of DeployStackRequest.secret_values.
const (
	mostSecretBytes = 512_000
	mostConfigBytes = 1_024_000
)

// secretName matches the valid names of secrets and configs.
var secretName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9_.-]{0,62}[A-Za-z0-9])?$`)
})

// secret adds a secret or a config with its value. section is the key of the file that declares it.
func (c *converter) secret(section, key string, o types.FileObjectConfig) {
	if o.External {
		return
	}
	at := c.root.at(section, key)
	kind, limit := warrenv1.SecretKind_SECRET_KIND_SECRET, mostSecretBytes
	if section == "configs" {
		kind, limit = warrenv1.SecretKind_SECRET_KIND_CONFIG, mostConfigBytes
	}
	what := specs.SecretKindName(kind)
	sources := 0
	for _, source := range []string{"file", "environment", "content"} {
		if at.at(source) != nil {
			sources++
		}
	}
	var value []byte
	var err error
	switch {
	case sources > 1:
		c.problem(at.near(), "%s %s has several values: keep only one of file, environment and content", what, key)
	case o.Environment != "":
		text, ok := c.variables[o.Environment]
		if value = []byte(text); !ok {
			c.problem(at.near("environment"), "the variable %s is not set, which has the value of %s %s: %s",
				o.Environment, what, key, c.whereToSet())
		}
	case at.at("content") != nil:
		value = []byte(o.Content)
	case o.File != "":
		if value, err = c.readFile(o.File, int64(limit)); err != nil {
			c.problem(at.near("file"), "%s: %s", c.relative(o.File), err)
		}
	default:
		c.problem(at.near(), "%s %s has no value: name a file with file, or write external: true if it exists in the cluster", what, key)
	}
	switch {
	case len(value) > limit:
		c.problem(at.near("file"), "the %s %s is too large: the limit is %d bytes", what, key, limit)
	case !secretName().MatchString(o.Name):
		c.problem(at.near("name"), "the %s would be named %s, but a name has at most 64 letters, digits and _ . -: set another one with the key name", what, o.Name)
	case o.TemplateDriver != "" && o.TemplateDriver != "golang":
		c.problem(at.near("template_driver"), "%q is not known: the only driver for templates is golang", o.TemplateDriver)
	case o.TemplateDriver != "":
		if _, err := specs.ParseTemplate(string(value)); err != nil && c.options.FromGit && kind != warrenv1.SecretKind_SECRET_KIND_CONFIG {
			c.problem(at.near("template_driver"), "the template of %s %s has a mistake: `warrenctl stack config` shows it on your computer", what, key)
		} else if err != nil {
			c.problem(at.near("template_driver"), "the template of %s %s cannot be used: %s", what, key, err)
		}
	}
	c.stack.fields[fmt.Sprintf("spec.secrets[%d]", len(c.stack.Spec.Secrets))] = at.near()
	c.stack.Spec.Secrets = append(c.stack.Spec.Secrets, &warrenv1.StackSecret{Spec: &warrenv1.SecretSpec{
		Kind: kind, Name: o.Name, Labels: c.labels(o.Labels), Template: o.TemplateDriver != "",
	}})
	c.stack.SecretValues = append(c.stack.SecretValues, value)
}
