package fsm

import "context"

// RoomFreer is for machines with commands that free room, such as a delete. While a group is short of
// memory or disk, or the backlog of its consumers is full, it refuses all commands but those. A machine
// without this interface gets no commands then.
//
// FreesRoom reports whether a command may be executed in a shortage. Return true for commands that
// delete data, and for those that must come before them, such as the take of a queue's job. They may
// add a little state and emit events, but the existing data must bound the total, however often they
// are sent: no limit stops them. FreesRoom changes nothing and must be quick. Only the leader's host
// calls it, before it proposes the command, and only in a shortage. It may run at the same times as
// Query. The command is as a client sent it, so it may be any bytes, and it belongs to the host.
type RoomFreer interface {
	FreesRoom(ctx context.Context, command []byte) bool
}
