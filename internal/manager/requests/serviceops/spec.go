package serviceops

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/floating"
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// CheckService checks a service's spec against the rules that cannot be written in the .proto
// files. The argument `before` is the stored spec that is replaced, or nil for a new service.
func CheckService(before, spec *warrenv1.ServiceSpec) error {
	var broken []reason.Problem
	if spec.GetName() == "" {
		broken = append(broken, reason.NewProblem("service.name", specs.NameRule, "spec.name"))
	}
	broken = append(broken, checkImage("spec.task", spec.GetTask().GetContainer().GetImage())...)
	for i, step := range spec.GetTask().GetPreStart() {
		if image := step.GetContainer().GetImage(); image != "" {
			broken = append(broken, checkImage(fmt.Sprintf("spec.task.pre_start[%d]", i), image)...)
		}
	}
	for _, p := range specs.CheckChange(before, spec) {
		broken = append(broken, reason.NewProblem(p.Rule, p.Message, "spec."+p.Field))
	}
	broken = append(broken, checkPlacement(spec.GetPlacement())...)
	broken = append(broken, checkNetworks(spec)...)
	broken = append(broken, checkPorts(spec)...)
	broken = append(broken, checkHealth(before.GetTask().GetHealth(), spec.GetTask().GetHealth())...)
	broken = append(broken, checkRestart(spec.GetTask().GetRestart())...)
	broken = append(broken, checkPolicies(spec)...)
	if len(broken) > 0 {
		return refusal.Invalid(broken...)
	}
	return nil
}

// checkImage checks the image of the container in the field `parent`.
func checkImage(parent, image string) []reason.Problem {
	if isImage(image) {
		return nil
	}
	message := fmt.Sprintf("%q is not an image reference: ", image)
	if image == "" {
		message = "must not be empty"
	} else if _, rest, ok := strings.Cut(image, "://"); ok {
		message += fmt.Sprintf("remove the scheme: write %q", rest)
	} else if lower := lowerName(image); isImage(lower) {
		message += fmt.Sprintf("names must be lower-case: write %q", lower)
	} else {
		message += "write NAME[:TAG][@DIGEST], such as nginx:1.27 or registry.example:5000/team/app:2"
	}
	return []reason.Problem{reason.NewProblem("image", message, parent+".container.image")}
}

func isImage(image string) bool {
	_, err := reference.ParseNormalizedNamed(image)
	return err == nil
}

// lowerName returns an image reference with its name in lower case. The tag stays as it is.
func lowerName(image string) string {
	end := len(image)
	if colon := strings.LastIndexByte(image, ':'); colon > strings.LastIndexByte(image, '/') {
		end = colon
	}
	return strings.ToLower(image[:end]) + image[end:]
}

func checkPlacement(p *warrenv1.Placement) []reason.Problem {
	var broken []reason.Problem
	for i, expr := range p.GetConstraints() {
		if _, err := placement.Parse(expr); err != nil {
			broken = append(broken, reason.NewProblem("constraint", err.Error(), "spec", "placement", fmt.Sprintf("constraints[%d]", i)))
		}
	}
	for i, key := range p.GetSpread() {
		if _, err := placement.ParsePreference(key); err != nil {
			broken = append(broken, reason.NewProblem("spread", err.Error(), "spec", "placement", fmt.Sprintf("spread[%d]", i)))
		}
	}
	return broken
}

// Warnings returns the warnings that a user should read about a valid spec.
func Warnings(s state.Snapshot, spec *warrenv1.ServiceSpec) []string {
	all := slices.Concat(placementWarnings(s, spec), hardwareWarnings(s, spec.GetTask()), addressWarnings(s, spec),
		portWarnings(spec), floating.PortWarnings(s, spec), specs.Doubts(spec), commandWarnings(spec.GetTask()))
	if len(spec.GetRoutes()) > 0 {
		if problem := admission.IngressProblem(s); problem != "" {
			all = append(all, problem)
		}
	}
	return all
}

// NewWarnings returns warnings about names that other services have, about missing dependencies,
// and about volumes whose data can differ between the nodes. It does not repeat a warning that
// already applied to the spec before the update.
func NewWarnings(s state.Snapshot, before, spec *warrenv1.ServiceSpec) []string {
	return append(DeployWarnings(s, s, before, spec), dependencyWarnings(s, before, spec)...)
}

// DeployWarnings is like NewWarnings, for a request that also creates volumes. The state `next` contains them.
// It does not check dependencies, which the same deploy may create.
func DeployWarnings(s, next state.Snapshot, before, spec *warrenv1.ServiceSpec) []string {
	all := append(nameWarnings(s, before, spec), admission.AuthWarnings(s, before, spec)...)
	known := volumeWarnings(s, before)
	all = append(all, slices.DeleteFunc(volumeWarnings(next, spec), func(w string) bool { return slices.Contains(known, w) })...)
	earlier := slot.UnknownVolumes(s, before)
	for _, c := range slot.UnknownVolumes(s, spec) {
		if !slices.Contains(earlier, c) && s.VolumeByName(c.GetVolumeName()) == nil {
			all = append(all, fmt.Sprintf("node %s has a volume %s that the cluster does not know, so the service begins with an empty one: to use that data, remove the service, run `warrenctl volume adopt %[2]s`, and create the service again", s.Hostname(c.GetNodeId()), c.GetVolumeName()))
		}
	}
	if warning := unpushedWarning(s, spec); warning != "" && warning != unpushedWarning(s, before) {
		all = append(all, warning)
	}
	if warning := orderWarning(spec); warning != "" && warning != orderWarning(before) {
		all = append(all, warning)
	}
	if warning := folderWarning(s, spec); warning != "" && warning != folderWarning(s, before) {
		all = append(all, warning)
	}
	return all
}

// unpushedWarning returns a warning if other tags of a service's image were pushed to the cluster, but
// not this one. The tag is then probably mistyped, and the same name in a registry belongs to a stranger.
func unpushedWarning(s state.Snapshot, spec *warrenv1.ServiceSpec) string {
	name, _, _ := strings.Cut(spec.GetTask().GetContainer().GetImage(), "@")
	stack := spec.GetLabels()[specs.StackLabel]
	if !s.HasImages() || !strings.Contains(path.Base(name), ":") || s.PushedFor(stack, name) != nil {
		return ""
	}
	if s.PushedAs(name) != nil && stack == "" { // only operators of the cluster have services outside of stacks
		return fmt.Sprintf("image %s was pushed for stack %s, and only its services use it: for this service, the nodes ask the registry %s",
			name, s.PushedAs(name).GetStack(), specs.ImageRegistry(name))
	}
	repository := specs.ImageRepository(name)
	for image := range s.Images() {
		if other := image.GetMeta().GetId(); specs.ImageRepository(other) == repository && s.PushedFor(stack, other) != nil {
			return fmt.Sprintf("other tags of image %s were pushed to the cluster, but not this one, so the nodes ask the registry %s: "+
				"`warrenctl image ls` lists the tags", name, specs.ImageRegistry(name))
		}
	}
	return ""
}

// orderWarning returns a warning if the user has chosen that a new task starts before the old one
// has stopped, although both write to the same files. If several tasks use the files at the same
// time anyway, there is no warning.
func orderWarning(spec *warrenv1.ServiceSpec) string {
	if rolloutpolicy.Of(&warrenv1.Service{Spec: spec}).StopFirst {
		return ""
	}
	for m := range specs.WrittenMounts(spec.GetTask()) {
		if specs.IsGlobal(spec) || specs.Replicas(spec) < 2 || specs.VolumePerSlot(m) {
			return fmt.Sprintf("during updates, the new task starts while the old one still writes to %s: this damages the files of most databases. The order stop-first (--update-order) prevents it", m.GetSource())
		}
	}
	return ""
}

// folderWarning returns a warning if a volume is a folder that its user has chosen on the nodes
// (type=none), and the tasks can run on several nodes. The scheduler does not know on which nodes
// this folder has the data: it may be on a file server that all nodes have mounted.
func folderWarning(s state.Snapshot, spec *warrenv1.ServiceSpec) string {
	at := slices.IndexFunc(spec.GetTask().GetContainer().GetMounts(), func(m *warrenv1.Mount) bool {
		return specs.IsNamedVolume(m) && m.GetVolume().GetOptions()["type"] == "none"
	})
	if at < 0 || specs.IsGlobal(spec) {
		return ""
	}
	rules, err := placement.Compile(spec.GetPlacement())
	if err != nil {
		return "" // refused earlier
	}
	nodes := 0
	for n := range s.Nodes() {
		if rules.Admits(n) {
			nodes++
		}
	}
	if nodes < 2 {
		return ""
	}
	m := spec.GetTask().GetContainer().GetMounts()[at]
	return fmt.Sprintf("the volume %s is the folder %s of the node on which a task runs, and tasks can start on any of %d nodes: if the nodes do not share this folder, choose one node with the constraint node.hostname==NAME",
		m.GetSource(), m.GetVolume().GetOptions()["device"], nodes)
}

func placementWarnings(s state.Snapshot, spec *warrenv1.ServiceSpec) []string {
	wanted, image := spec.GetPlacement().GetPlatforms(), spec.GetPlacement().GetImagePlatforms()
	if len(spec.GetPlacement().GetConstraints()) == 0 && len(wanted) == 0 && len(image) == 0 {
		return nil
	}
	rules, err := placement.Compile(spec.GetPlacement())
	if err != nil {
		return nil // refused earlier
	}
	rules = rules.ForImage(image)
	nodes, other, met := 0, 0, make([]bool, len(rules.Constraints()))
	onPlatform, admitted := false, false
	for n := range s.Nodes() {
		nodes++
		for i, c := range rules.Constraints() {
			met[i] = met[i] || c.Matches(n)
		}
		onPlatform = onPlatform || rules.OnPlatform(n)
		admitted = admitted || rules.Admits(n)
		if rules.Violated(n) < 0 && !rules.OnPlatform(n) {
			other++
		}
	}
	switch {
	case nodes == 0:
		return nil
	case admitted && other > 0 && len(wanted) == 0 && specs.IsGlobal(spec):
		return []string{fmt.Sprintf("the image exists only for %s: %d of %d nodes have another platform and run no task", strings.Join(image, ", "), other, nodes)}
	case admitted:
		return nil
	}
	var said []string
	for i, c := range rules.Constraints() {
		if !met[i] {
			said = append(said, fmt.Sprintf("no node meets the constraint %s now", c))
		}
	}
	switch {
	case onPlatform:
	case len(wanted) == 0:
		said = append(said, fmt.Sprintf("the image exists only for %s, and no node has this platform now", strings.Join(image, ", ")))
	default:
		said = append(said, fmt.Sprintf("no node has the platform %s now", strings.Join(wanted, " or ")))
	}
	if len(said) == 0 {
		said = append(said, "no single node meets all constraints and platforms of the placement now")
	}
	return said
}
