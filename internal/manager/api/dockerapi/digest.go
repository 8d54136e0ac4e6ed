package dockerapi

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// digestWarnings returns a warning if an update changes the tag of the image but keeps its digest, as
// happens in the forms of web interfaces. There is no warning if the new tag has this digest, too.
func (h *Handler) digestWarnings(r *http.Request, before, after *warrenv1.ServiceSpec) []string {
	oldTag, oldDigest, _ := strings.Cut(before.GetTask().GetContainer().GetImage(), "@")
	image := after.GetTask().GetContainer().GetImage()
	tag, digest, _ := strings.Cut(image, "@")
	if digest == "" || digest != oldDigest || tag == oldTag || specs.TaggedImage(image) == "" {
		return nil
	}
	login, _ := loginOf(r) // shareLogin reports the error
	res, err := h.calls.images.ResolveImage(r.Context(), &warrenv1.ResolveImageRequest{Image: tag, Login: login})
	if err == nil && res.GetDigest() == digest {
		return nil
	}
	return []string{fmt.Sprintf(
		"the image still has the digest of %s, and the tasks run this digest: to run %s, remove the digest", oldTag, tag)}
}
