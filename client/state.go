package client

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// State returns a part of the state of a machine with JSON snapshots or on SQLite, for people to look at. The path is a JSON
// pointer. Of that value's members, it returns at most "limit" after the first "from"; 0 is the default limit.
//
// The state is from a capture that all callers share, and may be old. A program should send a query instead.
func (g *Group) State(ctx context.Context, path string, from int64, limit int32) (*pb.ReadStateResponse, error) {
	return read(ctx, g.c, &pb.ReadStateRequest{Group: g.name, Path: path, From: from, Limit: limit}, pb.DiarchyClient.ReadState)
}

// Select runs a statement that only reads on the leader of a machine on SQLite, for people to look at. It returns at
// most "limit" rows; 0 is the default limit. The statement ends with ctx, or after a minute.
//
// It is linearizable. Few statements run at once. A program should send a query instead.
func (g *Group) Select(ctx context.Context, statement string, limit int32) (*pb.SelectResponse, error) {
	return read(ctx, g.c, &pb.SelectRequest{Group: g.name, Statement: statement, Limit: limit}, pb.DiarchyClient.Select)
}

// SelectFromLeader is Select with the consistency [FromLeader]: it may miss the newest commands, and works in a halted group.
func (g *Group) SelectFromLeader(ctx context.Context, statement string, limit int32) (*pb.SelectResponse, error) {
	r := &pb.SelectRequest{Group: g.name, Statement: statement, Limit: limit, Consistency: pb.Consistency_CONSISTENCY_LEADER}
	return read(ctx, g.c, r, pb.DiarchyClient.Select)
}
