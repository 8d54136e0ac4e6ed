package compose

import (
	"errors"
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

// scheduleKey is the key below x-warren that makes a service a schedule.
const scheduleKey = "schedule"

// ScheduleKeys contains the keys of the mapping x-warren.schedule.
var ScheduleKeys = []Key{
	{Path: "cron", Text: "when runs start: five fields as in crontab, @daily and its like, or @every 10m"},
	{Path: "timezone", Text: "the time zone of cron, such as Europe/Berlin. Default: UTC"},
	{Path: "overlap", Text: "if the previous run has not ended: skip (default), allow or replace"},
	{Path: "missed", Text: "if runs were due while the cluster had no leader: once (default) or skip"},
	{Path: "paused", Text: "true: start no runs. false: also resume a schedule that a user has paused. Default: keep such a pause"},
}

// cronjobPrefix is the prefix of the labels of swarm-cronjob
// (https://github.com/crazy-max/swarm-cronjob), which starts services of a Swarm at certain times.
const cronjobPrefix = "swarm.cronjob."

// CronjobLabels contains the labels of swarm-cronjob. Three files of swarm-cronjob define their
// meaning: docs/usage/docker-labels.md, internal/app/app.go and internal/worker/worker.go.
var CronjobLabels = []Key{
	{Path: "swarm.cronjob.enable", Text: "true makes the service a schedule"},
	{Path: "swarm.cronjob.schedule", Text: "when runs start. Six fields begin with the second, and CRON_TZ=ZONE before the fields sets the time zone"},
	{Path: "swarm.cronjob.skip-running", Text: "true: skip a run if the previous one has not ended. Otherwise the new run replaces it"},
	{Path: "swarm.cronjob.replicas", Text: "the number of tasks of each run. deploy.replicas, which is usually 0, has no effect"},
	{Path: "swarm.cronjob.capabilities", Text: "more capabilities, separated by commas"},
	{Path: "swarm.cronjob.registry-auth", Use: Ignored, Text: "the cluster stores the logins for registries"},
	{Path: "swarm.cronjob.query-registry", Use: Ignored, Text: "each deploy looks up the current digest of the image"},
	// swarm-cronjob itself sets this label for a moment. `stack import` can find it.
	{Path: "swarm.cronjob.scaledown", Use: Ignored, Text: "only swarm-cronjob sets it"},
}

// ownTimes returns the value of x-warren.schedule.
func ownTimes(from *types.ServiceConfig) (value any, ok bool) {
	extension, _ := from.Extensions["x-warren"].(map[string]any)
	value, ok = extension[scheduleKey]
	return value, ok
}

// cronjobLabels returns the labels of swarm-cronjob without their prefix.
func cronjobLabels(from *types.ServiceConfig) map[string]string {
	labels := map[string]string{}
	if from.Deploy != nil {
		for label, value := range from.Deploy.Labels {
			if name, ok := strings.CutPrefix(label, cronjobPrefix); ok {
				labels[name] = value
			}
		}
	}
	return labels
}

// isScheduled reports whether a service is a schedule.
func isScheduled(from *types.ServiceConfig) bool {
	if _, ok := ownTimes(from); ok {
		return true
	}
	enabled, err := strconv.ParseBool(cronjobLabels(from)["enable"])
	return err == nil && enabled
}

// cronjobImage matches the images of swarm-cronjob on Docker Hub and GitHub.
var cronjobImage = regexp.MustCompile(`(^|/)crazy-?max/swarm-cronjob([:@]|$)`)

// cronjobs leaves out the services that run swarm-cronjob, because Warren itself starts the
// scheduled services. The variable TZ of these services is the time zone of the schedules that have
// labels of swarm-cronjob.
func (c *converter) cronjobs(project *types.Project) {
	for _, key := range slices.Sorted(maps.Keys(project.Services)) {
		service := project.Services[key]
		if !cronjobImage.MatchString(service.Image) {
			continue
		}
		c.note(c.root.near("services", key), key, "the service %s is left out: Warren starts the services with labels of swarm-cronjob itself", key)
		c.leftOut[key] = true
		if zone := service.Environment["TZ"]; zone != nil {
			c.cronjobZone = *zone
		}
	}
}

// schedule returns the schedule that a service describes, or nil if the service is not a schedule.
// The schedule has no action yet: see finishSchedule.
func (s *serviceConverter) schedule() *warrenv1.ScheduleSpec {
	if !isScheduled(s.from) {
		s.checkCronjobLabels()
		return nil
	}
	spec := &warrenv1.ScheduleSpec{Name: s.services[s.key]}
	s.path = fmt.Sprintf("spec.schedules[%d]", len(s.stack.Spec.Schedules))
	s.stack.fields[s.path] = s.at.near()
	if value, ok := ownTimes(s.from); ok {
		s.ownSchedule(spec, value)
	} else {
		s.checkCronjobLabels()
		s.cronjob(spec)
	}
	if len(spec.GetName()) > longestSchedule {
		s.wrong(s.at.near(), "the schedule is named %s, which has %d characters, but at most %d are possible: use a shorter name", spec.GetName(), len(spec.GetName()), longestSchedule)
	}
	s.path += ".job"
	return spec
}

// longestSchedule is the maximum length of a schedule's name, see ScheduleSpec.name.
const longestSchedule = 50

// ownSchedule reads x-warren.schedule: the times alone, or a mapping.
func (s *serviceConverter) ownSchedule(spec *warrenv1.ScheduleSpec, value any) {
	at := s.at.at("x-warren", scheduleKey)
	values, several := value.(map[string]any)
	if !several {
		values = map[string]any{"cron": value}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		text := ""
		if values[key] != nil {
			text = fmt.Sprint(values[key])
		}
		s.stack.fields[s.path+"."+key] = at.near(key)
		if err := specflags.SetTiming(spec, key, text); err != nil {
			name := "x-warren.schedule"
			if several {
				name += "." + key
			}
			s.wrong(at.near(key), "%s is %q: %s", name, text, err)
		}
	}
	if values["paused"] != nil && !spec.GetPaused() {
		s.stack.Spec.ResumedSchedules = append(s.stack.Spec.ResumedSchedules, spec.GetName())
	}
	if _, ok := values["cron"]; !ok {
		s.wrong(at.near(), "x-warren.schedule has no times: add for example cron: '0 3 * * *'")
	}
}

// checkCronjobLabels reports the labels of swarm-cronjob that Warren does not know.
func (s *serviceConverter) checkCronjobLabels() {
	var known []string
	for _, label := range CronjobLabels {
		known = append(known, strings.TrimPrefix(label.Path, cronjobPrefix))
	}
	labels := cronjobLabels(s.from)
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		if slices.Contains(known, name) {
			continue
		}
		hint := ""
		if meant := specs.Nearest(name, known); meant != "" {
			hint = ": did you mean " + cronjobPrefix + meant + "?"
		}
		s.note(s.label(name), cronjobPrefix+name, "the label %s has no effect: swarm-cronjob has no such label%s", cronjobPrefix+name, hint)
	}
	if enable, ok := labels["enable"]; ok {
		s.cronjobBool("enable", enable)
	}
}

// label returns the position of a label of swarm-cronjob.
func (s *serviceConverter) label(name string) Position {
	return s.at.at("deploy", "labels").item(cronjobPrefix + name)
}

func (s *serviceConverter) cronjobBool(name, value string) bool {
	set, err := strconv.ParseBool(value)
	if err != nil {
		s.wrong(s.label(name), "%s%s is %q, but must be true or false", cronjobPrefix, name, value)
	}
	return set
}

// cronjob reads the labels of swarm-cronjob.
func (s *serviceConverter) cronjob(spec *warrenv1.ScheduleSpec) {
	labels := cronjobLabels(s.from)
	at := s.label("schedule")
	s.stack.fields[s.path+".cron"], s.stack.fields[s.path+".timezone"] = at, at
	text, ok := labels["schedule"]
	if !ok {
		s.wrong(at, "the label %sschedule is missing, which says when runs start", cronjobPrefix)
		return
	}
	cron, zone, err := convertCronjob(text)
	if err == nil {
		err = specflags.SetTiming(spec, "cron", cron)
	}
	if err != nil {
		s.wrong(at, "%sschedule is %q: %s", cronjobPrefix, text, err)
		return
	}
	switch {
	case zone != "":
		spec.Timezone = zone
	case s.cronjobZone != "":
		spec.Timezone = s.cronjobZone
	case dependsOnZone(cron):
		s.note(at, cronjobPrefix+"schedule", "the times are in UTC: write CRON_TZ=ZONE before them for the time zone that swarm-cronjob has used, such as CRON_TZ=Europe/Berlin %s", cron)
	}
	// Without skip-running, swarm-cronjob updates the service, and the Swarm then stops the tasks
	// of the previous run.
	spec.Overlap = warrenv1.OverlapPolicy_OVERLAP_POLICY_REPLACE
	if value, ok := labels["skip-running"]; ok && s.cronjobBool("skip-running", value) {
		spec.Overlap = warrenv1.OverlapPolicy_OVERLAP_POLICY_SKIP
	}
}

// dependsOnZone reports whether the time zone matters for the times.
func dependsOnZone(cron string) bool {
	fields := strings.Fields(cron)
	if len(fields) != 5 {
		return !strings.HasPrefix(cron, "@every") && cron != "@hourly"
	}
	return slices.ContainsFunc(fields[1:], func(field string) bool { return field != "*" })
}

// convertCronjob converts an expression of swarm-cronjob, and returns its time zone separately.
// swarm-cronjob uses github.com/robfig/cron, which accepts the time zone before the fields, and the
// second as an additional first field.
func convertCronjob(text string) (cron, zone string, err error) {
	fields := strings.Fields(text)
	if len(fields) > 0 {
		if name, value, ok := strings.Cut(fields[0], "="); ok && (name == "TZ" || name == "CRON_TZ") {
			zone, fields = value, fields[1:]
		}
	}
	if len(fields) == 0 {
		return "", "", errors.New("the times are missing: write for example 0 3 * * *")
	}
	if len(fields) == 6 {
		second := fields[0]
		if fields = fields[1:]; second != "0" && second != "00" {
			every, err := everySecond(second, fields)
			return every, zone, err
		}
	}
	if len(fields) == 5 {
		fields[2], fields[4] = restricted(fields[2], "1-31"), restricted(fields[4], "0-6")
	}
	return strings.Join(fields, " "), zone, nil
}

// restricted converts the day of the month or of the week. If an expression restricts both, one of
// them is enough. For swarm-cronjob, */2 restricts the days, but not for cron and Warren
// (robfig/cron, parser.go, getRange).
func restricted(days, all string) string {
	parts := strings.Split(days, ",")
	for i, part := range parts {
		switch start, step, _ := strings.Cut(part, "/"); {
		case start != "*" && start != "?":
		case step == "" || step == "1":
			return start
		default:
			parts[i] = all + "/" + step
		}
	}
	return strings.Join(parts, ",")
}

// everySecond converts an expression whose runs do not all start at the beginning of a minute. In
// Warren, only @every can describe such runs. So everySecond accepts only plain intervals.
func everySecond(second string, others []string) (string, error) {
	start, step, _ := strings.Cut(second, "/")
	n := 1
	if step != "" {
		n, _ = strconv.Atoi(step)
	}
	interval := start == "*" || start == "0" && step != ""
	if !interval || n < 1 || 60%n != 0 || slices.ContainsFunc(others, func(field string) bool { return field != "*" }) {
		return "", errors.New("runs start at the beginning of a minute: remove the first of the six fields; for shorter intervals, write for example @every 10s")
	}
	return fmt.Sprintf("@every %ds", n), nil
}

// Each run of a schedule starts a job. runAsJob changes the mode of the service to the mode of this
// job.
func (s *serviceConverter) runAsJob() {
	replicas := specs.Replicas(s.spec)
	if _, own := ownTimes(s.from); !own {
		replicas = s.cronjobTasks()
	}
	if specs.IsGlobal(s.spec) {
		s.spec.Mode = &warrenv1.ServiceSpec_GlobalJob{GlobalJob: &warrenv1.GlobalJobMode{}}
	} else {
		s.spec.Mode = &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: max(replicas, 1)}}
	}
	s.spec.Update, s.spec.Rollback = nil, nil // a job has no rollouts
}

// finishSchedule adds the schedule to the stack. Its jobs get the converted spec.
func (s *serviceConverter) finishSchedule(to *warrenv1.ScheduleSpec) {
	s.endRuns()
	s.spec.Name = "" // each job gets the name of the schedule and the number of the run
	to.Labels, to.Action = s.spec.GetLabels(), &warrenv1.ScheduleSpec_Job{Job: s.spec}
	s.stack.Spec.Schedules = append(s.stack.Spec.Schedules, to)
}

// endRuns sets the restart policy of a run. A program that fails is restarted only if the file
// demands this. Otherwise a run that always fails would never end, and no other run would start.
func (s *serviceConverter) endRuns() {
	restart := s.spec.GetTask().GetRestart()
	if restart.GetCondition() > warrenv1.RestartCondition_RESTART_CONDITION_ANY {
		return
	}
	s.spec.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}
	at := s.at.at("deploy", "restart_policy", "condition")
	if at == nil {
		at = s.at.at("restart")
	}
	if at != nil {
		s.note(at.Position, "restart", "%v has no effect on the schedule %s: its program runs once each time; on-failure restarts it if it fails", at.value, s.key)
	}
}

// cronjobTasks returns the number of tasks in each run, and adds the capabilities that the labels
// of swarm-cronjob name.
func (s *serviceConverter) cronjobTasks() uint32 {
	labels, container := cronjobLabels(s.from), s.spec.GetTask().GetContainer()
	for name := range strings.SplitSeq(labels["capabilities"], ",") {
		if name = strings.TrimSpace(name); name != "" && !slices.Contains(container.GetCapAdd(), name) {
			container.CapAdd = append(container.GetCapAdd(), name)
		}
	}
	text, ok := labels["replicas"]
	if !ok {
		return 1
	}
	number, err := strconv.ParseUint(text, 10, 32)
	if err != nil || number < 1 || number > 100_000 {
		s.wrong(s.label("replicas"), "%sreplicas is %q, but must be a number of tasks from 1 to 100000", cronjobPrefix, text)
	}
	return uint32(number)
}
