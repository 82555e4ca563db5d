package client

import (
	"context"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// ReserveTermination returns the reasons why a node's server must not be terminated now. If there are none and no
// error, the cluster approves no other server for the given time, from a second to an hour. A retry is safe.
func (c *Client) ReserveTermination(ctx context.Context, node string, d time.Duration) (obstacles []string, err error) {
	res, err := unary(ctx, c, true, &pb.ReserveTerminationRequest{Node: node, DurationNs: int64(d)}, pb.DiarchyClient.ReserveTermination)
	return res.GetObstacles(), err
}

// ReleaseTermination ends a node's reservation, if it has one. A retry is safe.
func (c *Client) ReleaseTermination(ctx context.Context, node string) error {
	_, err := unary(ctx, c, true, &pb.ReleaseTerminationRequest{Node: node}, pb.DiarchyClient.ReleaseTermination)
	return err
}
