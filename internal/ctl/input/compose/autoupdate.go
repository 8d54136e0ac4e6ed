package compose

import (
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// UpdateLabels contains the labels of tools that install newer images or report them. Warren reads them in
// labels and in deploy.labels. The sources are shepherd and examples/docker-compose.labels.yml of
// https://github.com/containrrr/shepherd, pkg/container/metadata.go of
// https://github.com/containrrr/watchtower and https://github.com/nicholas-fedor/watchtower, and
// https://crazymax.dev/diun/providers/swarm/#docker-labels.
var UpdateLabels = []Key{
	{Path: "shepherd.enable", Text: "true: the same as auto-update: tag"},
	{Path: "shepherd.autodeploy", Text: "true: the same as auto-update: tag"},
	{Path: "com.centurylinklabs.watchtower.enable", Text: "true: the same as auto-update: tag"},
	{Path: "com.centurylinklabs.watchtower.monitor-only", Text: "true: only `image outdated` shows newer images"},
	{Path: "com.centurylinklabs.watchtower.no-pull", Text: "true: only `image outdated` shows newer images"},
	{Path: "diun.enable", Text: "true: only `image outdated` shows newer images"},
}

// autoUpdate turns the labels in UpdateLabels into automatic updates, unless x-warren contains
// auto-update. Neither replaces an image whose digest is in the files.
func (s *serviceConverter) autoUpdate() {
	extension, _ := s.from.Extensions["x-warren"].(map[string]any)
	image := s.spec.GetTask().GetContainer().GetImage() // as in the files: a deploy adds digests later
	const pinned = "service %s: its image has a digest, so Warren installs no newer one, although %s asks for it; " +
		"remove the digest to get automatic updates"
	if _, chosen := extension["auto-update"]; chosen || specs.IsJob(s.spec) {
		if specs.PinImage(s.spec, image); specs.ImagePinned(s.spec) {
			s.note(s.at.at("x-warren").near("auto-update"), "auto-update", pinned, s.key, "auto-update")
		}
		return
	}
	const watchtower = "com.centurylinklabs.watchtower."
	reports := s.firstLabel(watchtower+"monitor-only", watchtower+"no-pull")
	updates := s.firstLabel("shepherd.enable", "shepherd.autodeploy")
	if updates == "" && reports == "" {
		updates = s.firstLabel(watchtower + "enable")
	}
	if reports == "" {
		reports = s.firstLabel("diun.enable")
	}
	switch {
	case updates != "" && strings.Contains(image, "@"):
		s.spec.AutoUpdate = nil // x-warren may contain a window
		s.note(s.labelAt(updates), updates, pinned, s.key, "the label "+updates)
	case updates != "":
		if s.spec.AutoUpdate == nil { // x-warren may contain a window
			s.spec.AutoUpdate = &warrenv1.AutoUpdate{}
		}
		s.spec.AutoUpdate.Level = warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_TAG
		s.note(s.labelAt(updates), updates, "service %s: Warren installs the new image by itself when the tag names another one, as the label %s asks; x-warren: {auto-update: never} prevents this", s.key, updates)
	case reports != "":
		s.note(s.labelAt(reports), reports, "service %s: `warrenctl image outdated` shows newer images, for which the label %s asks", s.key, reports)
	}
}

// firstLabel returns the first of the labels that is true for the service or its containers, or an
// empty string.
func (s *serviceConverter) firstLabel(names ...string) string {
	for _, name := range names {
		for _, labels := range []map[string]string{s.spec.GetLabels(), s.spec.GetTask().GetContainer().GetLabels()} {
			if on, err := strconv.ParseBool(labels[name]); err == nil && on {
				return name
			}
		}
	}
	return ""
}
