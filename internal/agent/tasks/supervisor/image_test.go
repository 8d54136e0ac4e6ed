package supervisor

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestImageReferenceIncludesDigest(t *testing.T) {
	for _, c := range []struct{ image, digest, want string }{
		{"web:1", "", "web:1"},
		{"web:1", "sha256:aa", "web:1@sha256:aa"},
		{"web@sha256:aa", "sha256:aa", "web@sha256:aa"},
	} {
		a := &warrenv1.Assignment{
			Spec: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: c.image}}, ImageDigest: c.digest,
		}
		if got := imageRef(a); got != c.want {
			t.Errorf("%s with digest %q: got %s, want %s", c.image, c.digest, got, c.want)
		}
	}
}

func rateLimited(wait time.Duration) error {
	return workload.Transient(&reason.Error{Reason: &warrenv1.Reason{
		Code: warrenv1.ReasonCode_REASON_CODE_REGISTRY_RATE_LIMITED,
		Details: &warrenv1.Reason_Image{Image: &warrenv1.ImageReason{
			Image: "docker.io/library/shop:2", Registry: "docker.io", RetryAt: timestamppb.New(time.Now().Add(wait)),
		}},
	}})
}

func TestRateLimitedPullWaitsForRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.missing["shop:2"] = rateLimited(40 * time.Second)
		n.assign(assignment("a", func(a *warrenv1.Assignment) { a.Spec.Container.Image = "shop:2" }))
		status := n.expect("a", 1, preparing)
		if status.GetReason().GetCode() != warrenv1.ReasonCode_REASON_CODE_REGISTRY_RATE_LIMITED || status.GetReason().GetImage().GetRetryAt() == nil {
			t.Errorf("got reason %v", status.GetReason())
		}
		delete(n.runtime.missing, "shop:2")
		n.pass(39 * time.Second)
		n.expect("a", 1, preparing) // the registry must receive no request earlier
		n.pass(time.Second)
		n.expect("a", 1, running)
	})
}

// The managers place a rejected task on another node, which may have the image or get it.
func TestTaskLeavesNodeThatGetsNoImage(t *testing.T) {
	unreachable := workload.Transient(&reason.Error{Reason: &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_REGISTRY_UNREACHABLE, Text: "connection refused"}})
	for code, err := range map[warrenv1.ReasonCode]error{
		warrenv1.ReasonCode_REASON_CODE_REGISTRY_RATE_LIMITED: rateLimited(time.Hour),
		warrenv1.ReasonCode_REASON_CODE_REGISTRY_UNREACHABLE:  unreachable,
	} {
		t.Run(code.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.runtime.missing["shop:2"] = err
				shop := func(a *warrenv1.Assignment) { a.Spec.Container.Image = "shop:2" }
				n.assign(assignment("replicated", shop, func(a *warrenv1.Assignment) { a.Task.Slot = 1 }))
				n.assign(assignment("global", shop, func(a *warrenv1.Assignment) { a.Task.Slot = 0 }))
				n.pass(registryPatience - time.Second)
				n.expect("replicated", 1, preparing)
				n.pass(time.Minute) // the longest pause between two tries
				status := n.expect("replicated", 1, rejected)
				if got := status.GetReason().GetCode(); got != code {
					t.Errorf("got reason %v", got)
				}
				n.pass(10 * time.Minute)
				n.expect("global", 1, preparing)
			})
		})
	}
}

func TestTaskStaysIfNodeHasProblem(t *testing.T) {
	a := &warrenv1.Assignment{Task: &warrenv1.Task{Slot: 1}}
	if err := leaveNode(a, time.Hour, workload.Transient(errors.New("the overlay has failed"))); !isTransient(err) {
		t.Errorf("got %v", err)
	}
}
