package vsr

import (
	"slices"
	"strings"
	"testing"
)

func TestSnapshotAt(t *testing.T) {
	for _, c := range []struct {
		name, log string // there is a snapshot at op 1, and the next is to be at op 3
		change    func(r repairRig)
		want      bool
	}{
		{name: "applied and durable", log: "+++|w", want: true},
		{name: "not applied", log: "++|+"},
		{name: "its entry is not durable", log: "++w|"},
		{name: "an earlier entry is not durable", log: "+w+|"},
		{name: "trimmed for a snapshot that is lost", log: "...+|"},
		{name: "healed under a snapshot that is lost", log: "++_+|"},
		{name: "taken already", log: "+++|", change: func(r repairRig) { r.Snapshotted(*r.snapshotOf(3)) }},
		{name: "the membership has changed since", log: "++++|", change: func(r repairRig) { r.members.Op = 4 }},
		{name: "the record names no group", log: "+++|", change: func(r repairRig) { r.recordEpoch = noEpoch }},
	} {
		r := newRepairRig(2, c.log, 1)
		if c.change != nil {
			c.change(r)
		}
		if _, ok := r.SnapshotAt(3); ok != c.want {
			t.Errorf("%s: %t", c.name, ok)
		}
	}
}

func (r repairRig) snapshotOps() (ops []Op) {
	for i := range r.snapshots {
		ops = append(ops, r.snapshots[i].Header.Op)
	}
	return ops
}

// While the host writes a snapshot, the replica may install another, or take back entries with Reapply.
func TestSnapshottedRetaining(t *testing.T) {
	for _, c := range []struct {
		op             Op
		retained, want []Op
		first          Op
	}{
		{20, nil, []Op{18, 20}, 13},
		{20, []Op{2}, []Op{2, 18, 20}, 3},
		{17, nil, []Op{2, 4, 18}, 1},
		{18, nil, []Op{2, 4, 18}, 1},
		{21, nil, []Op{2, 4, 18}, 1},
	} {
		r := newRepairRig(2, strings.Repeat("+", 20)+"|+", 2, 4, 18)
		r.SnapshottedRetaining(*r.snapshotOf(c.op), c.retained)
		if got := r.snapshotOps(); !slices.Equal(got, c.want) || r.log.first != c.first {
			t.Errorf("%+v: has the snapshots %v and the log from %d on", c, got, r.log.first)
		}
	}
}

func TestSnapshotLostDamagesOnlyALogWithAGap(t *testing.T) {
	for log, damaged := range map[string]bool{"..++|": false, "...+|": true} {
		r := newRepairRig(2, log, 2, 4)
		r.SnapshotLost(4)
		if r.Status().Damaged != damaged {
			t.Errorf("%s: want damaged=%t", log, damaged)
		}
	}
}

func TestDropOlderSnapshots(t *testing.T) {
	for _, c := range []struct {
		phase     Phase
		has, want []Op
	}{
		{Normal, nil, nil},
		{Normal, []Op{2}, []Op{2}},
		{Normal, []Op{1, 2}, []Op{2}},
		{RecoveringHead, []Op{1, 2}, []Op{1, 2}},
	} {
		r := newRepairRig(2, "++|", c.has...)
		r.phase = c.phase
		r.DropOlderSnapshots()
		if got := r.snapshotOps(); !slices.Equal(got, c.want) || r.log.first != 1 {
			t.Errorf("%+v: has the snapshots %v and the log from %d on", c, got, r.log.first)
		}
	}
}

func TestRequestsForASnapshot(t *testing.T) {
	ask := func(op Op, sum Checksum, offset uint64) Message {
		s := newRepairRig(2, "").snapshotOf(op)
		s.Sum = sum
		return Message{Kind: GetChunk, Seq: offset, Snapshot: s}
	}
	for _, c := range []struct {
		name string
		from ID
		m    Message
		want string
	}{
		{"the peer is behind the snapshot", 3, Message{Kind: GetSnapshot, Op: 3}, "SnapshotOffer 4"},
		{"the peer has applied all of it", 3, Message{Kind: GetSnapshot, Op: 4}, ""},
		{"a chunk", 3, ask(4, 1, 2), "Chunk 4@2"},
		{"a chunk for a member that this replica has not heard of", 9, ask(4, 1, 2), "Chunk 4@2"},
		{"the same payload at another op", 3, ask(3, 1, 2), "SnapshotOffer 4"},
		{"another payload at the same op", 3, ask(4, 2, 2), "SnapshotOffer 4"},
		{"beyond the end", 3, ask(4, 1, 6), "SnapshotOffer 4"},
	} {
		if got := newRepairRig(2, "++++|", 2, 4).receive(c.from, c.m); got != c.want {
			t.Errorf("%s: sent %q, want %q", c.name, got, c.want)
		}
	}
}

// fetchChunks lets replica 1 offer a snapshot, and send so many of its three chunks.
func (r repairRig) fetchChunks(s *Snapshot, chunks uint64) {
	r.receive(1, Message{Kind: SnapshotOffer, Snapshot: s})
	for i := range chunks {
		r.receive(1, Message{Kind: Chunk, Snapshot: s, Seq: 2 * i, Data: []byte("ab")})
	}
}

// Replica 1 is sending the snapshot at op 4. A transfer begins again only if its sender seems to have lost the snapshot.
func TestOfferDuringATransfer(t *testing.T) {
	for _, c := range []struct {
		name             string
		chunks, repeated uint64
		from             ID
		op               Op
		want             string
	}{
		{"instead of the first chunk", 0, 0, 1, 5, "GetChunk 5@0"},
		{"after a repeated request", 1, 1, 1, 5, "GetChunk 5@0"},
		{"while chunks arrive", 1, 0, 1, 5, ""},
		{"of the same snapshot", 1, 1, 1, 4, ""},
		{"from another replica", 1, 1, 3, 5, ""},
	} {
		r := newRepairRig(2, "+|")
		r.fetchChunks(r.snapshotOf(4), c.chunks)
		r.fetch.unanswered = c.repeated
		if got := r.receive(c.from, Message{Kind: SnapshotOffer, Snapshot: r.snapshotOf(c.op)}); got != c.want {
			t.Errorf("%s: sent %q, want %q", c.name, got, c.want)
		}
	}
}

// An empty snapshot is complete without a chunk.
func TestOfferWhileAnEmptySnapshotIsSealed(t *testing.T) {
	r := newRepairRig(2, "+|")
	empty := r.snapshotOf(4)
	empty.Size = 0
	r.fetchChunks(empty, 0)
	r.fetchChunks(r.snapshotOf(5), 0)
	r.Persisted(r.issued)
	if got := r.Take().Install; got != empty {
		t.Errorf("installs %v", got)
	}
}

// A replica must enter the epoch before it installs the snapshot. Outside Normal, its phase has its own requests for that.
func TestOfferFromALaterEpoch(t *testing.T) {
	for phase, want := range map[Phase]string{Normal: "GetView, GetView", Recovering: ""} {
		r := newRepairRig(2, "+|")
		r.phase = phase
		offer := Message{Kind: SnapshotOffer, Snapshot: r.snapshotOf(4)}
		offer.Snapshot.Members.Epoch++
		if first, second := r.receive(1, offer), r.receive(1, offer); first != want || second != "" {
			t.Errorf("%s: sent %q, then %q", phase, first, second)
		}
	}
}

func TestOfferToARetiredReplica(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(r repairRig)
		want   string
	}{
		{"a member", func(repairRig) {}, "GetChunk 4@0"},
		{"removed", func(r repairRig) { r.retire(NewMembership(Member{ID: 1, Role: Voter})) }, ""},
		{"a joiner, which may be a wiped voter", func(r repairRig) { r.adoptMembers(Joiner(2, "").Members) }, ""},
	} {
		r := newRepairRig(2, "")
		offer := Message{Kind: SnapshotOffer, Snapshot: r.snapshotOf(4)}
		r.phase = Retired
		c.change(r)
		if got := r.receive(1, offer); got != c.want {
			t.Errorf("%s: sent %q, want %q", c.name, got, c.want)
		}
	}
}

// The replica has the first two of the six bytes of the snapshot at op 4. It waits longer once it has got a chunk twice.
func TestChunk(t *testing.T) {
	for _, c := range []struct {
		name          string
		op            Op
		sum           Checksum
		offset        uint64
		data, want    string
		ended, longer bool
	}{
		{name: "the next", op: 4, sum: 1, offset: 2, data: "cd", want: "GetChunk 4@4"},
		{name: "the last one again", op: 4, sum: 1, offset: 0, data: "ab", longer: true},
		{name: "after a lost one", op: 4, sum: 1, offset: 4, data: "ef"},
		{name: "of another op", op: 3, sum: 1, offset: 2, data: "cd", longer: true},
		{name: "of another payload", op: 4, sum: 2, offset: 2, data: "cd", longer: true},
		{name: "empty", op: 4, sum: 1, offset: 2, longer: true},
		{name: "too long", op: 4, sum: 1, offset: 2, data: "cdefg", longer: true},
		{name: "after the transfer was given up", op: 4, sum: 1, offset: 2, data: "cd", ended: true, longer: true},
	} {
		r := newRepairRig(2, "+|")
		r.fetchChunks(r.snapshotOf(4), 1)
		if c.ended {
			r.fetch = fetch{}
		}
		s, before := r.snapshotOf(c.op), r.answerWait(0)
		s.Sum = c.sum
		got := r.receive(1, Message{Kind: Chunk, Snapshot: s, Seq: c.offset, Data: []byte(c.data)})
		if after := r.answerWait(0); got != c.want || (after > before) != c.longer {
			t.Errorf("%s: sent %q, and the wait went from %d to %d ticks", c.name, got, before, after)
		}
	}
}

func TestTransferIsGivenUp(t *testing.T) {
	for _, c := range []struct {
		name             string
		chunks, timeouts uint64 // the sender is silent for so many view change timeouts
		commit           Op
		want             string
	}{
		{"the first chunk is late", 0, 1, 1, "GetChunk 4@0"},
		{"the first chunk does not come", 0, 3, 1, ""},
		{"a later chunk gets more time", 1, 3, 1, "GetChunk 4@2"},
		{"but not for ever", 1, 9, 1, ""},
		{"the log has overtaken the snapshot", 1, 1, 4, ""},
	} {
		r := newRepairRig(2, "+|+++")
		r.fetchChunks(r.snapshotOf(4), c.chunks)
		r.learnCommit(c.commit)
		r.now += c.timeouts * uint64(r.cfg.ViewChangeTicks)
		r.tickFetch()
		if got := r.sent(); got != c.want || (r.fetch.snapshot == nil) != (got == "") {
			t.Errorf("%s: sent %q, want %q", c.name, got, c.want)
		}
	}
}

// The replica's own membership is from op 2.
func TestInstallAdoptsOnlyANewerMembership(t *testing.T) {
	for _, c := range []struct {
		name    string
		epoch   uint64
		op      Op
		member  ID
		adopted bool
	}{
		{"newer", 1, 3, 2, true},
		{"older", 1, 1, 2, false},
		{"of an earlier epoch", 0, 3, 2, false},
		{"without this replica", 1, 3, 3, false},
	} {
		r := newRepairRig(2, "+|")
		r.view, r.logView, r.members.Epoch, r.members.Op = MakeView(1, 0), MakeView(1, 0), 1, 2
		s := r.snapshotOf(4)
		s.Members = NewMembership(Member{ID: 1, Role: Voter}, Member{ID: c.member, Role: Learner})
		s.Members.Epoch, s.Members.Op = c.epoch, c.op
		r.fetchChunks(s, 3)
		r.Persisted(r.issued)
		if st := r.Status(); st.Snapshot != 4 || (st.Members.Op == c.op) != c.adopted {
			t.Errorf("%s: has the snapshot %d and %+v", c.name, st.Snapshot, st.Members)
		}
	}
}

// Only entries that provably do not follow the snapshot are dropped (A51).
func TestInstallKeepsWhatMayFollow(t *testing.T) {
	for log, want := range map[string]string{
		"+|_++":  "..|++",
		"+|xxx":  "..|",
		"+|xx?+": "..|_?+",
		"+|x_x+": "..|_x+",
		"+|x__":  "..|__",
	} {
		r := newRepairRig(2, log)
		r.fetchChunks(r.snapshotOf(2), 3)
		r.Persisted(r.issued)
		if got := r.logSigns(); got != want {
			t.Errorf("%s became %s, want %s", log, got, want)
		}
	}
}
