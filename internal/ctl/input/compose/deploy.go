package compose

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// deploy converts the number of tasks, and how and where they run.
func (s *serviceConverter) deploy() {
	d := s.from.Deploy
	if d == nil {
		d = &types.DeployConfig{}
	}
	s.spec.Labels = s.labels(d.Labels)
	replicas := cmp.Or(s.from.Scale, d.Replicas)
	number := 1
	if replicas != nil {
		number = *replicas
	}
	at := s.at.near("deploy", "replicas")
	if s.from.Scale != nil {
		at = s.at.near("scale")
	}
	slots := uint32(max(number, 0))
	s.spec.Mode = &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{Replicas: slots}}
	switch d.Mode {
	case "", "replicated":
	case "replicated-job":
		s.spec.Mode = &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: slots}}
	case "global":
		s.spec.Mode = &warrenv1.ServiceSpec_Global{Global: &warrenv1.GlobalMode{}}
	case "global-job":
		s.spec.Mode = &warrenv1.ServiceSpec_GlobalJob{GlobalJob: &warrenv1.GlobalJobMode{}}
	default:
		s.wrong(s.at.near("deploy", "mode"), "%q is not a mode: use replicated, global, replicated-job or global-job", d.Mode)
	}
	switch {
	case specs.IsGlobal(s.spec) && replicas != nil:
		s.wrong(at, "a global service has one task on each node: remove the number of replicas")
	case number < 0 || number > 100_000:
		s.wrong(at, "%d is not a number of replicas: use 0 to 100000", number)
	}
	switch d.EndpointMode {
	case "", "vip":
	case "dnsrr":
		if s.spec.Endpoint == nil {
			s.spec.Endpoint = &warrenv1.EndpointSpec{}
		}
		s.spec.Endpoint.Mode = warrenv1.EndpointMode_ENDPOINT_MODE_DNSRR
	default:
		s.wrong(s.at.near("deploy", "endpoint_mode"), "%q is not a mode: use vip or dnsrr", d.EndpointMode)
	}
	s.placement(d.Placement)
	s.spec.Update = s.updatePolicy(d.UpdateConfig, "update")
	s.spec.Rollback = s.updatePolicy(d.RollbackConfig, "rollback")
	if specs.IsJob(s.spec) && (s.spec.GetUpdate() != nil || s.spec.GetRollback() != nil) {
		s.note(s.at.near("deploy", "update_config"), "update_config", "update_config and rollback_config are ignored for a job: each change starts a new run")
		s.spec.Update, s.spec.Rollback = nil, nil
	}
}

// constraint matches a placement constraint. Managers check it completely.
var constraint = regexp.MustCompile(`^\s*([^=!\s]*)\s*(==|!=)\s*([^=!<>~\s].*)$`)

// attributes are the properties of nodes that a constraint can name, except labels.
var attributes = []string{"node.id", "node.hostname", "node.ip", "node.role", "node.platform.os", "node.platform.arch"}

func (s *serviceConverter) placement(from types.Placement) {
	to := s.spec.GetPlacement()
	if to == nil {
		to = &warrenv1.Placement{}
	}
	list := s.at.at("deploy", "placement", "constraints")
	for _, text := range from.Constraints {
		if problem := constraintProblem(text); problem != "" {
			s.wrong(list.item(text), "the constraint %q %s", text, problem)
		}
		s.stack.fields[fmt.Sprintf("%s.placement.constraints[%d]", s.path, len(to.Constraints))] = list.item(text)
		to.Constraints = append(to.Constraints, strings.TrimSpace(text))
	}
	for _, preference := range from.Preferences {
		if problem := labelProblem(preference.Spread); problem != "" {
			s.wrong(s.at.at("deploy", "placement", "preferences").item(preference.Spread), "tasks cannot be spread over %q: write a label such as node.labels.zone", preference.Spread)
		}
		to.Spread = append(to.Spread, preference.Spread)
	}
	to.MaxReplicasPerNode = uint32(min(from.MaxReplicas, 1<<32-1))
	s.spec.Placement = orNil(to)
}

// constraintProblem returns what is wrong with a constraint, or "".
func constraintProblem(text string) string {
	match := constraint.FindStringSubmatch(text)
	switch {
	case match == nil:
		return "is not valid: write it as node.labels.zone == eu or node.role != manager"
	case slices.Contains(attributes, strings.ToLower(match[1])) || labelProblem(match[1]) == "":
		return ""
	}
	if meant := specs.Nearest(match[1], attributes); meant != "" {
		return fmt.Sprintf("has the unknown attribute %s: did you mean %s?", match[1], meant)
	}
	return fmt.Sprintf("has the unknown attribute %s: use %s, node.labels.KEY or engine.labels.KEY", match[1], strings.Join(attributes, ", "))
}

// label matches the name of a node's label in constraints, such as node.labels.zone.
var label = regexp.MustCompile(`^(?i:node|engine)\.(?i:labels)\.[^=\s]+$`)

func labelProblem(name string) string {
	if label.MatchString(name) {
		return ""
	}
	return name + " is not a label"
}

// updatePolicy converts update_config or rollback_config. Fields without a value keep Warren's
// defaults.
func (s *serviceConverter) updatePolicy(from *types.UpdateConfig, prefix string) *warrenv1.UpdatePolicy {
	if from == nil {
		return nil
	}
	values := map[string]string{
		"order": from.Order, "failure-action": from.FailureAction,
		"delay": duration0(from.Delay), "monitor": duration0(from.Monitor),
	}
	if from.Parallelism != nil {
		values["parallelism"] = strconv.FormatUint(*from.Parallelism, 10)
	}
	if from.MaxFailureRatio != 0 {
		values["max-failure-ratio"] = strconv.FormatFloat(float64(from.MaxFailureRatio), 'f', -1, 32)
	}
	spec := &warrenv1.ServiceSpec{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if values[name] == "" {
			continue
		}
		if err := specflags.Lookup(prefix+"-"+name).Set(spec, values[name]); err != nil {
			key := strings.ReplaceAll(name, "-", "_")
			_, problem, _ := strings.Cut(err.Error(), ": ")
			s.wrong(s.at.near("deploy", prefix+"_config", key), "%s is %s: %s", key, values[name], problem)
		}
	}
	if prefix == "rollback" {
		return spec.GetRollback()
	}
	return spec.GetUpdate()
}

// This method sets the update order stop-first if the tasks of a service can write to the same
// files, unless the service chooses an order itself. The managers apply the same rule, but those of
// earlier versions apply it only to volumes on the nodes. The options of an external volume are not
// known here.
func (s *serviceConverter) order() {
	if update := s.spec.GetUpdate(); update.GetOrder() != 0 || update.GetStrategy() != 0 || specs.IsJob(s.spec) {
		return
	}
	for m := range specs.WrittenMounts(s.spec.GetTask()) {
		if specs.IsOnNode(m) && !slices.Contains(s.stack.Spec.GetExternalVolumes(), m.GetSource()) {
			continue
		}
		if s.spec.Update == nil {
			s.spec.Update = &warrenv1.UpdatePolicy{}
		}
		s.spec.Update.Order = warrenv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST
	}
}

// duration0 returns a duration as text, and "" for 0.
func duration0(d types.Duration) string {
	if d == 0 {
		return ""
	}
	return d.String()
}

// restart converts deploy.restart_policy. If this key is missing, it converts the key restart of
// the service.
func (s *serviceConverter) restart() {
	to := &warrenv1.RestartPolicy{}
	conditions := map[string]warrenv1.RestartCondition{
		"": 0, "any": 0, "always": 0, "unless-stopped": 0,
		"on-failure": warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE,
		"none":       warrenv1.RestartCondition_RESTART_CONDITION_NONE,
		"no":         warrenv1.RestartCondition_RESTART_CONDITION_NONE,
	}
	var word string
	choices := `always, unless-stopped, on-failure or "no"`
	at := s.at.near("restart")
	if d := s.from.Deploy; d != nil && d.RestartPolicy != nil {
		policy := d.RestartPolicy
		choices = "any, on-failure or none"
		word, at = policy.Condition, s.at.near("deploy", "restart_policy", "condition")
		to.Delay, to.Window = asDuration(policy.Delay), someDuration(policy.Window)
		if policy.MaxAttempts != nil && *policy.MaxAttempts != 0 { // 0 means no limit, as in Swarm
			attempts := uint32(min(*policy.MaxAttempts, 1<<32-1))
			to.MaxAttempts = &attempts
		}
	} else {
		var attempts string
		word, attempts, _ = strings.Cut(s.from.Restart, ":")
		if n, err := strconv.ParseUint(attempts, 10, 32); err == nil && n != 0 {
			limit := uint32(n)
			to.MaxAttempts = &limit
		} else if attempts != "" && err != nil {
			s.wrong(at, "%q is not a number of restarts: write for example on-failure:3", attempts)
		}
	}
	if word == "" && !specs.IsJob(s.spec) && s.mustComplete() {
		word = "on-failure"
	}
	condition, ok := conditions[word]
	if !ok {
		s.wrong(at, "%q is not a condition for restarts: use %s", word, choices)
	}
	to.Condition = condition
	s.spec.Task.Restart = orNil(to)
}

// mustComplete reports whether another service waits until this service has completed. Such a
// service restarts only after a failure. With the default of Warren and Swarm, its program would
// start again after each success.
func (s *serviceConverter) mustComplete() bool {
	for _, other := range s.stack.project.Services {
		if other.DependsOn[s.key].Condition == types.ServiceConditionCompletedSuccessfully {
			return true
		}
	}
	return false
}

func (s *serviceConverter) dependencies() {
	conditions := map[string]warrenv1.DependencyCondition{
		"":                            warrenv1.DependencyCondition_DEPENDENCY_CONDITION_STARTED,
		types.ServiceConditionStarted: warrenv1.DependencyCondition_DEPENDENCY_CONDITION_STARTED,
		types.ServiceConditionHealthy: warrenv1.DependencyCondition_DEPENDENCY_CONDITION_HEALTHY,
		types.ServiceConditionCompletedSuccessfully: warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED,
	}
	for _, key := range slices.Sorted(maps.Keys(s.from.DependsOn)) {
		from, name := s.from.DependsOn[key], s.dependencyKey(key)
		at := s.at.at(name).item(key)
		full, ok := s.services[key]
		left, disabled := s.stack.project.DisabledServices[key]
		switch {
		case !ok && !from.Required:
			delete(s.from.DependsOn, key)
			continue
		case disabled:
			s.wrong(at, "%s names %s, which is left out because of its profile: add %s, or write required: false in depends_on",
				name, key, profileChoices(left))
			continue
		case !ok:
			s.wrong(at, "%s names %s, which does not exist%s", name, key, didYouMean(key, slices.Collect(maps.Keys(s.services))))
			continue
		case s.leftOut[key]:
			continue
		case isScheduled(new(s.stack.project.Services[key])):
			s.wrong(at, "%s names %s, which is a schedule and runs only at its times: remove the dependency", name, key)
			continue
		case s.reaches(key, s.key, map[string]bool{}):
			s.wrong(at, "%s names %s, which itself waits for %s: remove one of the dependencies", name, key, s.key)
			continue
		}
		s.stack.fields[fmt.Sprintf("%s.depends_on[%d]", s.path, len(s.spec.DependsOn))] = at
		s.spec.DependsOn = append(s.spec.DependsOn, &warrenv1.Dependency{
			Service: full, Condition: conditions[from.Condition], Optional: !from.Required,
			// compose-go also sets Restart for links and shared namespaces.
			Restart: from.Restart && s.at.at("depends_on").at(key).at("restart") != nil,
		})
	}
}

// dependencyKey returns the key of the file that makes a service wait for another one. As in
// Compose, a service also waits for the services to which it has links, and for its providers.
func (s *serviceConverter) dependencyKey(other string) string {
	const key = "depends_on"
	written := s.at.at(key)
	linked := slices.ContainsFunc(s.from.Links, func(link string) bool {
		target, _, _ := strings.Cut(link, ":")
		return target == other
	})
	switch {
	case written.at(other) != nil, written != nil && slices.ContainsFunc(written.items, func(e *entry) bool { return e.value == other }):
		return key
	case linked:
		return "links"
	}
	return cmp.Or(s.sharingKey(other), key)
}

func didYouMean(given string, known []string) string {
	slices.Sort(known)
	if meant := specs.Nearest(given, known); meant != "" {
		return ": did you mean " + meant + "?"
	}
	return ""
}

// reaches reports whether a service depends on another service, directly or through further
// services.
func (s *serviceConverter) reaches(from, to string, seen map[string]bool) bool {
	if from == to {
		return true
	}
	if seen[from] {
		return false
	}
	seen[from] = true
	for next := range s.stack.project.Services[from].DependsOn {
		if s.reaches(next, to, seen) {
			return true
		}
	}
	return false
}

// extension applies the flags below x-warren.
func (s *serviceConverter) extension() {
	extension, ok := s.from.Extensions["x-warren"]
	if !ok {
		return
	}
	at := s.at.at("x-warren")
	flags, ok := extension.(map[string]any)
	if !ok {
		s.wrong(at.near(), "x-warren must contain flags of `warrenctl service create` by name, such as update-strategy: canary")
		return
	}
	if s.incompleteHash(at.at("route"), "auth-user") {
		return
	}
	values := map[string][]string{}
	for name, value := range flags {
		if name == scheduleKey || name == routesKey || backupKeys[name] != "" {
			continue
		}
		values[name] = []string{fmt.Sprint(value)}
		switch v := value.(type) {
		case []any:
			values[name] = nil
			for _, item := range v {
				values[name] = append(values[name], fmt.Sprint(item))
			}
		case map[string]any:
			values[name] = nil
			for _, key := range slices.Sorted(maps.Keys(v)) {
				values[name] = append(values[name], key+"="+fmt.Sprint(v[key]))
			}
		case nil:
			values[name] = []string{""}
		}
	}
	for _, problem := range specflags.Apply(s.spec, values) {
		s.wrong(at.near(problem.Flag), "x-warren: %s", problem)
	}
}
