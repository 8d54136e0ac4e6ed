package systemops

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// UpgradeNode implements warrenv1connect.SystemServiceHandler.
func (h *Handler) UpgradeNode(ctx context.Context, req *warrenv1.UpgradeNodeRequest, stream warrenv1connect.SystemServiceUpgradeNodeServerStream) error {
	node, err := requests.FindNode(h.Store.Snapshot(), req.GetNode())
	if err != nil {
		return err
	}
	if problem := requests.NotReady(node); problem != "" {
		return refusal.Errorf(refusal.Away, "%s cannot be upgraded now: %s", requests.NodeName(node), problem)
	}
	if !slices.Contains(node.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_UPGRADES) {
		return refusal.NotPossible("the agent of %s is too old to upgrade its machine: upgrade it over SSH, with `warrenctl cluster upgrade --ssh root@{hostname}`", requests.NodeName(node))
	}
	id := node.GetMeta().GetId()
	failed := func(err error) error {
		return requests.StreamError(ctx, h.Store, id, err, requests.ConnectionEnded)
	}
	agent, err := h.Exchange.Open(ctx, id, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Upgrade{Upgrade: &warrenv1.UpgradePurpose{Request: req}}})
	if err != nil {
		return failed(err)
	}
	defer agent.Close()
	for complete := false; ; {
		m, err := agent.Receive(ctx)
		if errors.Is(err, io.EOF) && complete {
			return nil
		}
		if err != nil {
			return failed(err)
		}
		if err := stream.Send(m.GetUpgrade()); err != nil {
			return err
		}
		complete = m.GetUpgrade().GetSoftware() != nil
	}
}
