package newerimages

import (
	"cmp"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/model/imagetag"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/registry/registryclient"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// outageTime is how long a registry may fail before this causes an alert.
	outageTime = time.Hour
	// maxText limits the length of a registry's error in the state, in bytes.
	maxText = 300
)

// record returns the value of Service.image_updates after a check of the image `of`.
func (r report) record(service *warrenv1.Service, of image, now time.Time) *warrenv1.ImageUpdates {
	record := proto.CloneOf(cmp.Or(service.GetImageUpdates(), &warrenv1.ImageUpdates{}))
	record.CheckObstacle = r.obstacle(service, of, now)
	if r.err != nil {
		return record // what was found before keeps its age
	}
	if len(r.newer) == 0 || record.GetCheckedImage() != specImage(service) {
		record.OutdatedSince = nil
	}
	if len(r.newer) > 0 && record.GetOutdatedSince() == nil {
		record.OutdatedSince = timestamppb.New(now)
	}
	record.CheckedImage, record.Newer, record.Current = specImage(service), r.newer, r.current
	return record
}

// obstacle returns why a check cannot find the images that the service's level allows, or nil.
func (r report) obstacle(service *warrenv1.Service, of image, now time.Time) *warrenv1.UpdateObstacle {
	o := &warrenv1.UpdateObstacle{Image: familiar(of.tagged()), Since: timestamppb.New(now)}
	var patience time.Duration
	switch {
	case errors.Is(r.err, registryclient.ErrDenied):
		o.Code = warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_DENIED
	case r.err != nil:
		o.Code, o.Text, patience = warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_REGISTRY_FAILED, r.err.Error(), outageTime
	case r.withheld != nil:
		o.Code, o.Image, o.Text = r.withheld.GetCode(), r.withheld.GetImage(), r.withheld.GetText()
	case r.missing && len(r.newer) == 0:
		o.Code = warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_TAG_MISSING
	case r.listErr != nil:
		o.Code, o.Text = warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_TAGS_NOT_LISTED, r.listErr.Error()
		if !errors.Is(r.listErr, registryclient.ErrDenied) && !errors.Is(r.listErr, registryclient.ErrNotFound) {
			patience = outageTime
		}
	case specs.AutoUpdates(service.GetSpec()) > warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_TAG && imagetag.Stuck(of.tag):
		o.Code = warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_TAG_NOT_COMPARABLE
	default:
		return nil
	}
	o.Text = texts.Shorten(texts.Clean(o.GetText(), false), maxText)
	if was := service.GetImageUpdates().GetCheckObstacle(); was.GetImage() == o.GetImage() {
		o.Since = was.GetSince() // also with another code: a registry may fail in different ways
	}
	o.AlertAt = timestamppb.New(o.GetSince().AsTime().Add(patience))
	return o
}
