package raftengine

import (
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// A follower that gets a snapshot needs the entries after it next. If the leader deleted them
// before the follower has them all, the follower would need one snapshot after the other. So the
// leader keeps them, whatever trailing_logs says.
//
// The entries that arrive during the transfer are the follower's backlog. If its link is faster than
// the writes, it lacks at most twice as many: those, and the ones that arrive while they are sent. A
// follower that lacks more than backlogFactor times as many is too slow or has left, and the leader
// no longer keeps entries for it. That bounds the leader's log, provided that the transfer ends (sendSnapshot).
//
// The entries are kept on a node that is low on disk too. That can last indefinitely, and a follower whose transfer
// takes longer than two snapshot intervals would never catch up.
const backlogFactor = 3

// catchUp is what a leader knows about a follower that needed a snapshot.
type catchUp struct {
	snapshot uint64 // the snapshot's index; 0 if no entries are kept for the follower
	sending  bool
	backlog  uint64 // known when the transfer has ended
}

// needs returns the first entry to keep for a follower that has the entries up to "match", or 0 if
// none. That is the last entry that it has, because a request names the term of the previous entry.
func (c catchUp) needs(match, last uint64) uint64 {
	if c.sending {
		return c.snapshot
	}
	if has := max(c.snapshot, match); c.snapshot != 0 && last <= has+backlogFactor*c.backlog {
		return has
	}
	return 0
}

const (
	// sendStallMax is how long a follower may accept no part of a snapshot, such as while its disk hangs.
	sendStallMax = time.Minute
	// The response may take installWait after the last byte, because a slow link first has to empty the sockets' buffers. It
	// may take another second for each installRate bytes, while the follower syncs and verifies the file.
	installWait = 5 * time.Minute
	installRate = 1 << 20
)

// sendSnapshot closes the connections to a follower if the transfer makes no progress. raft's own deadline depends only
// on the size: it would wait 11 hours for a frozen follower to take 1 GiB.
func (t *transport) sendSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	stalled := time.AfterFunc(sendStallMax, func() {
		t.log.Warn("the transfer of a snapshot has stalled; closing the connections to its receiver", "peer", id)
		t.layer.closeWhere(func(c *layerConn) bool { return c.to == id })
	})
	defer stalled.Stop()
	return t.net.InstallSnapshot(id, to, req, resp, outgoingSnapshot{data, req.Size, stalled})
}

// outgoingSnapshot postpones a timer at each read. raft reads the next part when it has sent the previous one.
type outgoingSnapshot struct {
	data    io.Reader
	size    int64
	stalled *time.Timer
}

func (s outgoingSnapshot) Read(b []byte) (int, error) {
	n, err := s.data.Read(b)
	if err == io.EOF {
		s.stalled.Reset(installWait + time.Duration(s.size/installRate)*time.Second)
	} else {
		s.stalled.Reset(sendStallMax)
	}
	return n, err
}

// sending records that a snapshot is being sent.
func (p *peers) sending(id raft.ServerID, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.get(id).catchUp = catchUp{snapshot: index, sending: true}
}

// sent records the end of a transfer. The leader's log now ends at the index "last".
func (p *peers) sent(id raft.ServerID, installed bool, last uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := &p.get(id).catchUp
	if !installed {
		*c = catchUp{}
		return
	}
	c.sending, c.backlog = false, max(last, c.snapshot)-c.snapshot
}

// keepFrom returns the first entry that a follower needs after a snapshot, or 0.
func (p *peers) keepFrom(last uint64) (low uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, x := range p.known {
		switch from := x.catchUp.needs(x.match, last); {
		case from == 0:
			x.catchUp = catchUp{}
		case low == 0 || from < low:
			low = from
		}
	}
	return low
}
