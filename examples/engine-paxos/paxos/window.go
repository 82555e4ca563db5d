package paxos

import "github.com/diarchy/diarchy/framework/enginekit/protocol"

// window is what a leader has in flight to one follower. With several batches in flight, a write takes
// one round trip, and does not first wait for the end of another. The limit keeps a slow follower from filling a queue.
type window struct {
	sent    uint64
	batches []batch // without a reply, oldest first
	bytes   int     // their sum
	// hasGap is set if the follower's last reply shows a loss.
	hasGap bool
}

type batch struct {
	last  uint64
	bytes int
}

func (w *window) hasRoom() bool { return w.bytes < windowBytes }

func (w *window) add(votes []protocol.Entry) {
	bytes := 0
	for _, vote := range votes {
		bytes += len(vote.Value)
	}
	w.sent += uint64(len(votes))
	w.batches, w.bytes = append(w.batches, batch{w.sent, bytes}), w.bytes+bytes
}

// pause fills the window until the follower has all that was sent. After a loss or before a snapshot, it would drop more.
func (w *window) pause() { w.batches, w.bytes = []batch{{w.sent, windowBytes}}, windowBytes }

func (w *window) acknowledge(m Accepted) {
	w.sent, w.hasGap = max(w.sent, m.Match), m.HasGap
	for len(w.batches) > 0 && w.batches[0].last <= m.Match {
		w.batches, w.bytes = w.batches[1:], w.bytes-w.batches[0].bytes
	}
}
