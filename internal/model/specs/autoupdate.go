package specs

import (
	"errors"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/model/cron"
	"github.com/cuemby/warren/internal/model/imagetag"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// WrittenByWarren is the value of written_by if Warren itself has changed a service: after an
// automatic rollback or update.
const WrittenByWarren = "warren"

// AutoUpdates returns which newer images are installed automatically, or 0 if none are.
func AutoUpdates(spec *warrenv1.ServiceSpec) warrenv1.AutoUpdateLevel {
	if !WantsUpdates(spec) || ImagePinned(spec) {
		return 0
	}
	return spec.GetAutoUpdate().GetLevel()
}

// WantsUpdates reports whether a user has turned automatic updates on, even if a digest suspends them.
func WantsUpdates(spec *warrenv1.ServiceSpec) bool {
	return spec.GetAutoUpdate().GetLevel() > warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_NEVER
}

// ImagePinned reports whether a digest that a user has written suspends the automatic updates of a service.
func ImagePinned(spec *warrenv1.ServiceSpec) bool {
	pinned := spec.GetAutoUpdate().GetPinnedImage()
	return WantsUpdates(spec) && pinned != "" && pinned == spec.GetTask().GetContainer().GetImage()
}

// PinImage records whether an image has a digest as the user has written it, before a client adds one.
func PinImage(spec *warrenv1.ServiceSpec, written string) {
	switch {
	case !WantsUpdates(spec):
	case strings.Contains(written, "@"):
		spec.AutoUpdate.PinnedImage = written
	case TaggedImage(written) == TaggedImage(spec.GetAutoUpdate().GetPinnedImage()):
		spec.AutoUpdate.PinnedImage = "" // after another tag, the pin stays for a rollback
	}
}

// NewerTags returns those of the tags that a level allows instead of the tag `current`, the newest first.
func NewerTags(level warrenv1.AutoUpdateLevel, current string, tags []string) []string {
	switch level {
	case warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_PATCH:
		return imagetag.Newer(current, tags, imagetag.Patch)
	case warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_MINOR:
		return imagetag.Newer(current, tags, imagetag.Minor)
	}
	return nil
}

// UpdateObstacles returns what delays or prevents the automatic updates of a service.
func UpdateObstacles(service *warrenv1.Service) []*warrenv1.UpdateObstacle {
	switch spec, record := service.GetSpec(), service.GetImageUpdates(); {
	case ImagePinned(spec):
		const pinned = warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_PINNED
		return []*warrenv1.UpdateObstacle{{Code: pinned, Image: spec.GetAutoUpdate().GetPinnedImage()}}
	case WantsUpdates(spec):
		all := []*warrenv1.UpdateObstacle{record.GetInstallObstacle(), record.GetCheckObstacle()}
		return slices.DeleteFunc(all, func(o *warrenv1.UpdateObstacle) bool { return o == nil })
	}
	return nil
}

// Prerequisite is a service on which another one depends, directly or through others.
type Prerequisite struct {
	Service *warrenv1.Service
	// Direct is set if depends_on names the service itself.
	Direct bool
	// Condition is the condition of the nearest service that depends on it.
	Condition warrenv1.DependencyCondition
	// Migration is set if the service is a job, or if another one waits for it to complete.
	Migration bool
}

// Prerequisites returns the services that get their automatic updates before the given one. It leaves out
// those that do not exist, and those that also depend on the given service.
func Prerequisites(service *warrenv1.Service, byName func(string) *warrenv1.Service) []Prerequisite {
	return slices.DeleteFunc(reachable(service, byName), func(p Prerequisite) bool {
		return slices.ContainsFunc(reachable(p.Service, byName), func(back Prerequisite) bool {
			return back.Service.GetSpec().GetName() == service.GetSpec().GetName()
		})
	})
}

func reachable(service *warrenv1.Service, byName func(string) *warrenv1.Service) (all []Prerequisite) {
	for next := -1; next < len(all); next++ {
		if next >= 0 {
			service = all[next].Service
		}
		for _, d := range service.GetSpec().GetDependsOn() {
			other := byName(d.GetService())
			if other == nil || other.GetRemoving() {
				continue
			}
			i := slices.IndexFunc(all, func(p Prerequisite) bool { return p.Service.GetSpec().GetName() == d.GetService() })
			if i < 0 {
				i, all = len(all), append(all, Prerequisite{Service: other, Direct: next < 0, Condition: d.GetCondition()})
			}
			if IsJob(other.GetSpec()) || d.GetCondition() == warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED {
				all[i].Migration = true
			}
		}
	}
	return all
}

// UpdateWindow parses the window of automatic updates. It returns nil if they may start at any
// time.
func UpdateWindow(window string) (*cron.Times, error) {
	if window == "" {
		return nil, nil
	}
	if strings.HasPrefix(strings.ToLower(strings.TrimSpace(window)), "@every") {
		return nil, errors.New("@every has no fixed times: write for example * 2-4 * * * for 2:00 to 4:59 UTC")
	}
	return cron.Parse(window, "")
}

func (c *checker) autoUpdate(spec *warrenv1.ServiceSpec) {
	u := spec.GetAutoUpdate()
	if u == nil {
		return
	}
	if _, err := UpdateWindow(u.GetWindow()); err != nil {
		c.add("auto_update.window", "auto_update.window", "%v", err)
	}
	const needsLevel = "needs automatic updates: choose with --auto-update which images are installed: tag, patch or minor"
	switch {
	case u.GetWindow() != "" && !WantsUpdates(spec):
		c.add("auto_update.level", "auto_update.window", needsLevel)
	case u.GetMinAge().AsDuration() > 0 && !WantsUpdates(spec):
		c.add("auto_update.level", "auto_update.min_age", needsLevel)
	case WantsUpdates(spec) && onlyDigest(spec.GetTask().GetContainer().GetImage()):
		c.add("auto_update.tag", "auto_update.level", "needs an image with a tag: %s has only a digest, which always names the same image", spec.GetTask().GetContainer().GetImage())
	}
}

// onlyDigest reports whether an image has a digest and no tag.
func onlyDigest(image string) bool { return strings.Contains(image, "@") && imagetag.Of(image) == "" }
