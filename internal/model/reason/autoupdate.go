package reason

import (
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// UpdateObstacle returns what delays or prevents an automatic update of the named service, and what a
// user can do. The remedy is empty if the obstacle ends by itself.
func UpdateObstacle(o *warrenv1.UpdateObstacle, service string) (problem, remedy string) {
	image, _, _ := strings.Cut(o.GetImage(), "@")
	other, because := o.GetService(), texts.WithPrefix(": ", texts.FirstLine(o.GetText()))
	update := "`warrenctl service update " + service
	until := ""
	if o.GetUntil() != nil {
		until = ", until " + o.GetUntil().AsTime().Format("2006-01-02 15:04 UTC")
	}
	switch o.GetCode() {
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_REGISTRY_FAILED:
		return image + " cannot be checked" + because,
			"the leader must reach the registry; `warrenctl image outdated " + service + "` asks it again"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_DENIED:
		return "the registry does not let the cluster read " + image, "store a login that can read it: `warrenctl registry login`"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_TAG_MISSING:
		return "the registry does not have " + image, "choose a tag that exists: " + update + " --image`"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_TAGS_NOT_LISTED:
		return "no newer version of " + image + " can be found, because the list of tags cannot be used" + because,
			"let the cluster's login list the tags; or follow only this tag: " + update + " --auto-update tag`"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_TAG_NOT_COMPARABLE:
		return "no newer version of " + image + " can be found, because its tag is no version such as 1.27.3",
			"use such a tag; or follow only this tag: " + update + " --auto-update tag`"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_PINNED:
		return "the service keeps " + image + ", because a user has written its digest",
			"to get newer images, name it without the digest: " + update + " --image " + image + "`"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_MIN_AGE:
		return image + " waits for its minimum age" + until, ""
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_WINDOW:
		return image + " waits for the window" + until, ""
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_AWAITS_SERVICE:
		return fmt.Sprintf("%s waits until service %s is updated and meets its condition", image, other),
			"see how far that service is: `warrenctl why " + other + "`"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_DEPENDENCY_FAILED:
		return fmt.Sprintf("%s is not installed, because the update of service %s has failed%s", image, other, because),
			"publish a corrected image; `warrenctl logs " + other + "` shows what has failed"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_MIGRATION_NOT_UPDATED:
		problem = fmt.Sprintf("new images are installed without the migration %s, which has no automatic updates", other)
		if image != "" {
			problem = fmt.Sprintf("service %s must run first with each new image, but has no automatic updates that allow %s",
				other, image)
		}
		return problem, "give it the same level, and write no digest in its image: `warrenctl service update " + other + " --auto-update`"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_PLATFORM_MISSING:
		return image + " does not exist for the platforms of all nodes on which the service runs",
			"wait until it is published for them, or move the tasks: " + update + " --constraint-add`"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_IMAGE_FAILED:
		return image + " is not installed again" + because, "to try it again: " + update + " --image " + image + "`"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_IMAGES_DELETED:
		return "each new image of " + image + " is replaced and deleted before it has the minimum age",
			"give each image a tag of its own, or wait less: " + update + " --auto-update-min-age`"
	case warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_PUSHED_WITH_FEWER_RIGHTS:
		return image + " is not installed, because the service " + texts.FirstLine(o.GetText()),
			"let a user with the service's rights push the image, or choose it by its digest: " + update + " --image " + o.GetImage() + "`"
	}
	return texts.Enum(o.GetCode()) + because, ""
}
