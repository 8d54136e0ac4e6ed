package supervisor

import (
	"errors"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// imageRef returns the name of the image that a task must run. If the managers know which digest
// the name had when the revision first ran, the result includes this digest. So all tasks of a
// revision run the same image, even if the name now refers to another image.
func imageRef(a *warrenv1.Assignment) string {
	image := a.GetSpec().GetContainer().GetImage()
	if a.GetImageDigest() == "" || strings.Contains(image, "@") {
		return image
	}
	return image + "@" + a.GetImageDigest()
}

// registryPatience is how long a task waits on its node if the registry does not answer or limits
// the node's pulls. After that, the task is rejected, so that the managers place it on another
// node. The other node may already have the image, or the registry may answer it. But if no node
// gets the image, registryPatience and the managers' back-off prevent tasks from moving quickly
// from node to node.
const registryPatience = time.Minute

// leaveNode makes the error of a start permanent if the registry has refused the image for
// registryPatience. The task is then rejected, and the managers place it on another node. The task
// of a global service cannot run on another node, so it continues to wait.
func leaveNode(a *warrenv1.Assignment, waited time.Duration, err error) error {
	if err == nil || waited < registryPatience || a.GetTask().GetSlot() == 0 {
		return err
	}
	why := reason.FromError(err)
	switch why.GetCode() {
	case warrenv1.ReasonCode_REASON_CODE_REGISTRY_RATE_LIMITED, warrenv1.ReasonCode_REASON_CODE_REGISTRY_UNREACHABLE:
		return &reason.Error{Reason: why, Err: errors.New(err.Error())} // without ErrTransient
	}
	return err
}

// untilRegistryAccepts returns how long a registry refuses further requests after an error, but at
// most registryPatience.
func untilRegistryAccepts(err error) time.Duration {
	at := reason.FromError(err).GetImage().GetRetryAt()
	if at == nil {
		return 0
	}
	return min(time.Until(at.AsTime()), registryPatience)
}
