package wire

import (
	"context"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// FreesRoom implements fsmpb.MachineServer.
func (s *Server) FreesRoom(ctx context.Context, q *fsmpb.FreesRoomRequest) (*fsmpb.FreesRoomReply, error) {
	m, ok := s.machine.(fsm.RoomFreer)
	return &fsmpb.FreesRoomReply{Frees: ok && m.FreesRoom(ctx, q.GetCommand())}, nil
}

// FreesRoom implements fsm.RoomFreer. Every error means no, also that of a plugin without the method.
func (c *Client) FreesRoom(ctx context.Context, command []byte) bool {
	r, err := c.rpc.FreesRoom(ctx, &fsmpb.FreesRoomRequest{Command: command})
	return err == nil && r.GetFrees()
}
