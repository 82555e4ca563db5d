package vsr

import (
	"slices"
	"strings"
	"testing"
)

func TestPinFollowsTheRequests(t *testing.T) {
	r := newRepairRig(1, "++++|")
	for _, has := range []Op{0, 2} {
		r.receive(2, Message{Kind: GetState, Op: has})
		if p := r.peer(2); !p.pin.on || p.pin.after != has {
			t.Errorf("after a request for what follows op %d: %+v", has, p.pin)
		}
	}
}

func TestPinEndsWhenThePeerHasCaughtUp(t *testing.T) {
	for _, c := range []struct {
		name          string
		through, firm Op
		pinned        bool
	}{
		{"no answer has reached the head", 0, 5, true},
		{"it lacks a part of the last answer", 4, 3, true},
		{"it has the last answer, and gets Prepares", 4, 4, false},
		{"it has all that is committed", 0, 6, false},
	} {
		r := newRepairRig(1, "++++++|")
		p := r.peer(2)
		p.pin = pin{on: true, after: 2, through: c.through}
		r.receive(2, Message{Kind: PrepareOK, Op: 6, Checksum: r.appliedHeader.Checksum, Seq: uint64(c.firm)})
		if p.pin.on != c.pinned {
			t.Errorf("%s: %+v", c.name, p.pin)
		}
	}
}

func TestPinEndsIfItsLogIsGone(t *testing.T) {
	for after, first := range map[Op]Op{1: 13, 2: 3} {
		r := newRepairRig(1, ".."+strings.Repeat("+", 18)+"|", 19)
		p := r.peer(2)
		p.pin, p.heardAt = pin{on: true, after: after}, r.now
		r.Snapshotted(*r.snapshotOf(20))
		if r.log.first != first {
			t.Errorf("with a pin after op %d, the log begins at %d, want %d", after, r.log.first, first)
		}
	}
}

// A peer that is far behind gets Prepares from the answer that reaches the head until it asks for something else.
func TestPreparesFollowTheLastAnswer(t *testing.T) {
	for name, has := range map[string]Op{"it has missed those Prepares": 4, "it has lost entries": 1} {
		r := newRepairRig(1, "++++|")
		r.cfg.RepairBytesMax = 1
		r.receive(2, Message{Kind: CommitOK, Op: 4})
		r.receive(2, Message{Kind: GetState, Op: 3})
		if !r.wantsPrepares(r.peer(2)) {
			t.Fatal("no Prepares follow the answer that reaches the head")
		}
		r.appendSlot('+')
		r.appendSlot('+')
		r.receive(2, Message{Kind: GetState, Op: has})
		if r.wantsPrepares(r.peer(2)) {
			t.Errorf("%s, but gets more Prepares", name)
		}
	}
}

// Each piece has one entry here, and the peer is so distant that all could be on their way.
func TestEntriesAreSentAhead(t *testing.T) {
	for log, want := range map[string]string{
		"++++|": "NewState 2-2, NewState 3-3, NewState 4-4",
		"+++~|": "NewState 2-2, NewState 3-3",
	} {
		r := newRepairRig(1, log)
		r.cfg.RepairBytesMax, r.peer(2).roundTrip.ticks = 1, 10
		r.receive(2, Message{Kind: GetState})
		if got := r.receive(2, Message{Kind: GetState, Op: 1}); got != want {
			t.Errorf("%s: sent %q, want %q", log, got, want)
		}
		r.appendSlot('+') // it goes in a Prepare
		if got := r.receive(2, Message{Kind: GetState, Op: 2}); got != "" {
			t.Errorf("%s: then sent %q", log, got)
		}
	}
}

func TestChunksAreSentAhead(t *testing.T) {
	r := newRepairRig(1, "++|", 2)
	r.peer(2).roundTrip.ticks = 10
	for i, want := range []string{"Chunk 2@0", "Chunk 2@2, Chunk 2@4", ""} {
		if got := r.receive(2, Message{Kind: GetChunk, Seq: uint64(2 * i), Snapshot: r.snapshotOf(2)}); got != want {
			t.Errorf("request %d: sent %q, want %q", i, got, want)
		}
	}
}

// A peer that is not in the view cannot say that it is far behind. Its request for a chunk shows that.
func TestNoPreparesWhileAPeerOutsideTheViewGetsASnapshot(t *testing.T) {
	for _, c := range []struct {
		view               View
		answered, prepares bool
	}{{3, true, true}, {3, false, false}, {2, true, false}} {
		r := newRepairRig(1, "++|", 2)
		p := r.peer(2)
		p.hasAnswered = c.answered
		r.Step(&Message{Kind: GetChunk, From: 2, To: 1, View: c.view, Snapshot: r.snapshotOf(2)})
		if r.wantsPrepares(p) != c.prepares {
			t.Errorf("want %+v", c)
		}
	}
}

func TestAnswersBeginSmallAfterALongPause(t *testing.T) {
	r := newRepairRig(1, "")
	p := r.peer(2)
	small := r.answerBytes(p, 1)
	if got := r.answerBytes(p, 2); got != 2*small {
		t.Errorf("the second answer has %d bytes, the first %d", got, small)
	}
	r.now += 2 * pinTimeouts * uint64(r.cfg.ViewChangeTicks)
	if got := r.answerBytes(p, 3); got != small {
		t.Errorf("after the pause: %d bytes, want %d", got, small)
	}
}

func TestIsEarly(t *testing.T) {
	for _, c := range []struct {
		name  string
		phase Phase
		m     Message
		want  bool
	}{
		{"beyond the pipeline", Normal, Message{Kind: Prepare, View: 3, Entries: currentEntries(6, 6)}, true},
		{"within the pipeline", Normal, Message{Kind: Prepare, View: 3, Entries: currentEntries(5, 5)}, false},
		{"of another view", Normal, Message{Kind: Prepare, View: 4, Entries: currentEntries(6, 6)}, false},
		{"in a view change", ViewChange, Message{Kind: Prepare, View: 3, Entries: currentEntries(6, 6)}, false},
		{"no Prepare", Normal, Message{Kind: NewState, View: 3, Entries: currentEntries(6, 6)}, false},
		{"malformed", Normal, Message{Kind: Prepare, View: 3}, false},
	} {
		r := newRepairRig(2, "+|")
		r.phase = c.phase
		if got := r.IsEarly(&c.m); got != c.want {
			t.Errorf("%s: %t", c.name, got)
		}
	}
}

// Pieces have the length 10 here.
func TestTrainOnADistantLink(t *testing.T) {
	type request struct{ position, end uint64 } // "end" is where the sender's data ends at that time
	for _, c := range []struct {
		name     string
		requests []request
		want     []uint64 // what the last request brings
	}{
		{"a slow first piece is no sign of loss", []request{{0, 30}, {0, 30}, {10, 30}}, []uint64{10, 20}},
		{"the data has grown after its end was sent", []request{{0, 20}, {10, 20}, {20, 100}}, []uint64{20, 30, 40, 50, 60, 70, 80, 90}},
	} {
		var tr train
		var sent []uint64
		for _, q := range c.requests {
			sent = nil
			tr.answer(q.position, 0, 10, func(after uint64, _ bool) uint64 {
				if after < q.end {
					sent = append(sent, after)
				}
				return min(after+10, q.end)
			})
		}
		if !slices.Equal(sent, c.want) {
			t.Errorf("%s: sent %v, want %v", c.name, sent, c.want)
		}
	}
}
