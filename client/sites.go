package client

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// SetLeaderZones says where the leaders of the groups without a place of their own should be, the best zone first.
// With no zone they may be anywhere. A retry is safe.
func (c *Client) SetLeaderZones(ctx context.Context, zones ...string) error {
	_, err := unary(ctx, c, true, &pb.SetLeaderZonesRequest{Zones: zones}, pb.DiarchyClient.SetLeaderZones)
	return err
}

// SetStandby says which zones are the cluster's standby; none for no standby. The cluster then moves their votes to the
// other zones, and gives every group learners there. It is refused if groups that are tied to their nodes would keep votes
// there, unless keepTied is true. A retry is safe.
func (c *Client) SetStandby(ctx context.Context, zones []string, keepTied bool) error {
	_, err := unary(ctx, c, true, &pb.SetStandbyRequest{Zones: zones, KeepTied: keepTied}, pb.DiarchyClient.SetStandby)
	return err
}

// TakeOver makes the side of the client's first node recover all groups, when the other side is lost. Commands that only
// the other side has are lost. Without acceptLoss it changes nothing, and reports what it would do. A repeat finishes
// the same take-over.
func (c *Client) TakeOver(ctx context.Context, acceptLoss bool) (*pb.TakeOverResponse, error) {
	return onFirstNode(ctx, c, !acceptLoss, &pb.TakeOverRequest{AcceptLoss: acceptLoss}, pb.DiarchyClient.TakeOver)
}
