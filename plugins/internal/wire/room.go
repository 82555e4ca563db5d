package wire

import (
	"context"
	"runtime/debug"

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

// snapshotCopiesMax bounds the memory that a plugin can make its node keep free.
const snapshotCopiesMax = 16

// CollectGarbage implements fsmpb.MachineServer.
func (*Server) CollectGarbage(context.Context, *fsmpb.CollectGarbageRequest) (*fsmpb.CollectGarbageReply, error) {
	debug.FreeOSMemory()
	return &fsmpb.CollectGarbageReply{}, nil
}

// CollectGarbage makes the plugin return unused memory to the system. If it fails, the garbage counts as state.
func (c *Client) CollectGarbage() {
	_, _ = c.rpc.CollectGarbage(c.life, &fsmpb.CollectGarbageRequest{})
}
