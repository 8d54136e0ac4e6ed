package specflags

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// finishStrategy refuses settings that belong to another strategy, and removes the settings of the
// previous strategy.
func finishStrategy(spec *warrenv1.ServiceSpec, given changes) error {
	u := spec.GetUpdate()
	canary := u.GetStrategy() == warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY
	blueGreen := u.GetStrategy() == warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_BLUE_GREEN
	steps := given[Lookup("update-canary")].text()
	switch {
	case steps != "" && !canary:
		return errors.New("--update-canary needs --update-strategy canary")
	case given[Lookup("update-keep")].Set != nil && !blueGreen:
		return errors.New("--update-keep needs --update-strategy blue-green")
	case given[Lookup("update-manual")].text() == "true" && !blueGreen:
		return errors.New("--update-manual needs --update-strategy blue-green; a canary waits for `service promote` at each step without a time, such as 10 in --update-canary 10,50:5m")
	}
	for i, step := range u.GetCanary() {
		if steps != "" && i > 0 && step.GetWeight() <= u.GetCanary()[i-1].GetWeight() {
			return fmt.Errorf("--update-canary %s: %d comes after %d, but each step must be larger than the one before", steps, step.GetWeight(), u.GetCanary()[i-1].GetWeight())
		}
	}
	if u == nil || given[Lookup("update-strategy")].Set == nil {
		return nil
	}
	if !canary {
		u.Canary = nil
	}
	if !blueGreen {
		u.Keep, u.Manual = nil, false
	}
	return nil
}

// canary is a list of steps such as 10,50:5m. Each step is a percentage, optionally with its
// duration.
var canary = func() *kind {
	k := message(parseCanaryStep, formatCanaryStep, nil)
	k.split = func(s string) ([]string, error) {
		if s == "" {
			return nil, nil
		}
		return strings.Split(s, ","), nil
	}
	k.join = func(steps []string) string { return strings.Join(steps, ",") }
	return k
}()

func parseCanaryStep(value string) (*warrenv1.CanaryStep, error) {
	percent, held, holds := strings.Cut(strings.TrimSpace(value), ":")
	weight, err := strconv.ParseUint(strings.TrimSuffix(percent, "%"), 10, 32)
	if err != nil || weight < 1 || weight > 100 {
		return nil, fmt.Errorf("%q is not a percentage from 1 to 100", percent)
	}
	step := &warrenv1.CanaryStep{Weight: uint32(weight)}
	if holds {
		hold, err := times.ParseDuration(held)
		if err == nil && hold == 0 {
			err = errors.New("a step cannot last 0s")
		}
		if err != nil {
			return nil, fmt.Errorf("%w; write no time if the rollout should wait for `service promote`", err)
		}
		step.Hold = durationpb.New(hold)
	}
	return step, nil
}

func formatCanaryStep(s *warrenv1.CanaryStep) string {
	if s.GetHold().AsDuration() > 0 {
		return fmt.Sprintf("%d:%s", s.GetWeight(), times.FormatDuration(s.GetHold().AsDuration()))
	}
	return strconv.FormatUint(uint64(s.GetWeight()), 10)
}

// parseNodeLoss parses the value of --on-node-loss: replace, wait or wait=DURATION. It stores
// replace explicitly. If the field were unset, a service with volumes would wait for its node.
func parseNodeLoss(value string) (*warrenv1.NodeLossPolicy, error) {
	action, limit, limited := strings.Cut(value, "=")
	switch {
	case value == "replace":
		return &warrenv1.NodeLossPolicy{Action: warrenv1.NodeLossAction_NODE_LOSS_ACTION_REPLACE}, nil
	case action != "wait":
		return nil, errors.New("must be replace, wait or wait=DURATION, such as wait=1h")
	}
	policy := &warrenv1.NodeLossPolicy{Action: warrenv1.NodeLossAction_NODE_LOSS_ACTION_WAIT}
	if limited {
		wait, err := times.ParseDuration(limit)
		if err != nil {
			return nil, err
		}
		if wait == 0 {
			return nil, errors.New("the time to wait cannot be 0: use replace")
		}
		policy.Wait = durationpb.New(wait)
	}
	return policy, nil
}

func formatNodeLoss(p *warrenv1.NodeLossPolicy) string {
	switch {
	case p.GetAction() != warrenv1.NodeLossAction_NODE_LOSS_ACTION_WAIT:
		return "replace"
	case p.GetWait().AsDuration() > 0:
		return "wait=" + times.FormatDuration(p.GetWait().AsDuration())
	}
	return "wait"
}
