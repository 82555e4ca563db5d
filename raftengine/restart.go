package raftengine

import (
	"fmt"
)

// The snapshot livelock (hashicorp/raft#697), and how the engine ends it.
//
// The livelock needs a follower whose log comes from an old leader. The new leader sends a
// snapshot. At the snapshot's index, the old log has an entry of another term. The follower
// installs the snapshot and empties its log, but raft still remembers the old log's last
// entry. raft then refuses every AppendEntries after the snapshot, since it looks for the
// previous entry in the log that was emptied. The leader sends the snapshot again, thousands
// of times a second, without end.
//
// The storage is correct: a snapshot and an empty log. Only the running raft's memory is wrong,
// and only a restart of raft corrects it. So when the store sees that raft emptied the log
// after an install and still remembers the log's old end, the engine restarts raft on the same
// storage and connections. The restart takes milliseconds, and one restart is enough.

// logWiped is called when raft has emptied the log for an installed snapshot. The argument "stale"
// is true if raft still remembers the old log's end. The caller is raft's main goroutine.
func (e *replica) logWiped(stale bool) {
	if stale {
		e.restartWanted.Store(true)
		e.wake()
	}
}

// restart is called by watchRaft.
func (e *replica) restart() {
	e.log.Warn("restarting raft: it still remembers entries that a snapshot replaced", "snapshot", e.snaps.Newest().Index)
	stopped := e.raft.Load().Shutdown()
	// Shutdown also waits for the requests of a term in which this replica led. A snapshot to a frozen peer may take hours.
	e.trans.layer.closeWhere(func(c *layerConn) bool { return c.to != "" })
	_ = stopped.Error() // always nil; waits until raft has installed the snapshot
	if err := e.startRaft(); err != nil {
		e.Stop(fmt.Errorf("restart raft: %w", err))
		return
	}
	e.restarts.Add(1)
}
