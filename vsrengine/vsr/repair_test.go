package vsr

import (
	"slices"
	"strings"
	"testing"
)

func TestOnlyANormalBackupAsksForState(t *testing.T) {
	for _, c := range []struct {
		name string
		id   ID
		view View
		want string
	}{
		{"a backup", 2, 3, "GetState 1"},
		{"the primary", 1, 3, ""},
		{"in a view change", 2, 5, ""},
	} {
		r := newRepairRig(c.id, "+|_+")
		if c.view > r.view {
			r.enterView(c.view)
		}
		r.askState()
		if got := r.sent(); got != c.want {
			t.Errorf("%s: sent %q, want %q", c.name, got, c.want)
		}
	}
}

func TestNewStateHasALimitedNumberOfEntries(t *testing.T) {
	r := newRepairRig(1, strings.Repeat("+", entriesMax+10)+"|")
	if got := r.receive(2, Message{Kind: GetState}); got != "NewState 1-256" {
		t.Errorf("sent %q", got)
	}
}

// A backup waits longer for entries once it has got an answer twice, and for no other reason.
func TestNewStateAdaptsTheWait(t *testing.T) {
	for _, c := range []struct {
		name, log    string
		asking, full bool // the request is for the entries after op 2
		entries      []Entry
		longer       bool
	}{
		{name: "the answer", log: "++|", asking: true, entries: currentEntries(3, 4)},
		{name: "the answer, after Prepares with its entries", log: "++|++", asking: true, entries: currentEntries(3, 4)},
		{name: "a piece after a lost one", log: "++|", asking: true, entries: currentEntries(4, 5)},
		{name: "the answer, but the disk is full", log: "++|", asking: true, full: true, entries: currentEntries(3, 4)},
		{name: "the answer again", log: "++|++", entries: currentEntries(3, 4), longer: true},
		{name: "the answer to an earlier request", log: "++|++", asking: true, entries: currentEntries(2, 3), longer: true},
		{name: "no entries", log: "++|", asking: true, longer: true},
	} {
		r := newRepairRig(2, c.log)
		r.backup.askedAfter, r.backup.askedAt, r.full = 2, r.now, c.full
		if c.asking {
			r.backup.unanswered = 1
		}
		before := r.answerWait(0)
		r.receive(1, Message{Kind: NewState, Op: 5, Entries: c.entries})
		if after := r.answerWait(0); (after > before) != c.longer {
			t.Errorf("%s: the wait went from %d to %d ticks", c.name, before, after)
		}
	}
}

func TestTickRepair(t *testing.T) {
	for _, c := range []struct {
		name, log string
		id        ID
		full      bool
		want      string
	}{
		{name: "a primary's missing entry", id: 1, log: "+|_+", want: "GetEntries 2-2"},
		{name: "no room for the missing entry", id: 1, log: "+|_+", full: true},
		{name: "damaged entries", id: 2, log: "~+~|", want: "GetEntries 1-1, GetEntries 3-3"},
		{name: "no room for the damaged entries", id: 2, log: "~+~|", full: true},
		{name: "a damaged entry that may be superseded", id: 2, log: "!_+|"},
		{name: "at most PipelineMax at a time", id: 2, log: "~~~~~+|", want: "GetEntries 1-1, GetEntries 2-2, GetEntries 3-3, GetEntries 4-4"},
	} {
		r := newRepairRig(c.id, c.log)
		r.full = c.full
		r.tickRepair()
		if got := r.sent(); got != c.want {
			t.Errorf("%s: sent %q, want %q", c.name, got, c.want)
		}
	}
}

// A spare may be the last copy of an entry. It stays until the gap above it is closed, and the chain decides.
func TestSpareOutlastsAGap(t *testing.T) {
	r := newRepairRig(2, "+|x_+")
	r.spares = slices.Concat(supersededEntries(3, 3), currentEntries(2, 2))
	r.tickRepair()
	r.receive(3, Message{Kind: Entries, Entries: currentEntries(3, 3)})
	if got := r.logSigns(); got != "+|+++" {
		t.Errorf("the log is %s", got)
	}
}

func TestAskByChecksum(t *testing.T) {
	for _, c := range []struct {
		name, log string
		op        Op
		want      string
	}{
		{"an intact entry", "+|++", 2, ""},
		{"an entry that is not linked", "+|?+", 2, "GetEntries 2-2"},
		{"up to the next linked entry", "+|-?+", 2, "GetEntries 2-3"},
		{"up to the next unknown checksum", "+|-__+", 2, "GetEntries 2-2"},
		{"down to the next intact entry", "+|_+__+", 5, "GetEntries 4-5"},
		{"down through a known header", "+|-_+", 3, "GetEntries 2-3"},
		{"the first of many known headers", strings.Repeat("-", 300), 1, "GetEntries 1-256"},
		{"the end of a long gap", strings.Repeat("_", 300) + "+", 300, "GetEntries 45-300"},
	} {
		r := newRepairRig(2, c.log)
		asked := r.askByChecksum(c.op, 1)
		if got := r.sent(); got != c.want || asked != (got != "") {
			t.Errorf("%s: returned %t and sent %q, want %q", c.name, asked, got, c.want)
		}
	}
}

func TestGroupOfOneHasNobodyToAsk(t *testing.T) {
	r := newRepairRig(1, "+|_+")
	r.adoptMembers(NewMembership(Member{ID: 1, Role: Voter}))
	r.tickRepair()
	if got := r.sent(); got != "" {
		t.Errorf("sent %q", got)
	}
}

func TestGetEntries(t *testing.T) {
	current, superseded := currentEntries(3, 3)[0].Checksum, supersededEntries(3, 3)[0].Checksum
	for _, c := range []struct {
		name, log string
		snapshots []Op
		sum       Checksum // of op 3; the request is for the ops 1 to 3
		want      string
	}{
		{"all", "+++|", nil, current, "Entries 1-3"},
		{"down to a damaged entry", "~++|", nil, current, "Entries 2-3"},
		{"down to an entry of another chain", "x++|", []Op{3}, current, "Entries 2-3"},
		{"another entry than the applied one", "+++|", nil, superseded, ""},
		{"whichever entry was applied", "+++|", nil, 0, "Entries 1-3"},
		{"a superseded entry is not the applied one", "++x_|", []Op{4}, 0, ""},
		{"trimmed", "...+|", []Op{3}, current, "SnapshotOffer 3"},
		{"trimmed, and the snapshot with the op is lost", "...+|", []Op{2}, current, ""},
	} {
		r := newRepairRig(2, c.log, c.snapshots...)
		if got := r.receive(3, Message{Kind: GetEntries, Op: 3, Checksum: c.sum, Seq: 3}); got != c.want {
			t.Errorf("%s: sent %q, want %q", c.name, got, c.want)
		}
	}
}

// The sender may be a member that this replica has not heard of. Its answers have the full size at once.
func TestGetEntriesFromAStranger(t *testing.T) {
	r := newRepairRig(2, "++++|")
	r.cfg.RepairBytesMax = 2
	if got := r.receive(9, Message{Kind: GetEntries, Op: 4, Checksum: r.appliedHeader.Checksum, Seq: 4}); got != "Entries 3-4" {
		t.Errorf("sent %q", got)
	}
}

// A candidate takes only the header that it has asked for: the view's log will end with it.
func TestEntriesForTheCandidatesHead(t *testing.T) {
	sum, nonce := currentEntries(3, 3)[0].Checksum, Nonce{Lo: 7}
	for _, c := range []struct {
		name   string
		sum    Checksum
		answer Message
		taken  bool
	}{
		{"the checksum proves an answer to any request", sum, Message{Entries: currentEntries(2, 3)}, true},
		{"the nonce does not replace the checksum", sum, Message{Entries: supersededEntries(3, 3), Nonce: nonce}, false},
		{"without a checksum, the nonce proves it", 0, Message{Entries: currentEntries(3, 3), Nonce: nonce}, true},
		{"neither", 0, Message{Entries: currentEntries(3, 3)}, false},
		{"another op", 0, Message{Entries: currentEntries(2, 2), Nonce: nonce}, false},
	} {
		r := newRepairRig(1, "+|")
		r.enterView(6)
		r.vc.headRequest = headerRequest{op: 3, sum: c.sum, nonce: nonce}
		c.answer.Kind = Entries
		r.receive(2, c.answer)
		if got := r.vc.headRequest.got; (got != nil) != c.taken || c.taken && got.Checksum != sum {
			t.Errorf("%s: took %v", c.name, got)
		}
	}
}

func TestEntries(t *testing.T) {
	for _, c := range []struct {
		name, log string
		full      bool
		entries   []Entry
		want      string
		answered  bool
	}{
		{name: "a missing entry", log: "+|_+", entries: currentEntries(2, 2), want: "+|++", answered: true},
		{name: "an entry that was not linked", log: "+|?+", entries: currentEntries(2, 2), want: "+|++", answered: true},
		{name: "room for none, but one is here", log: "+|_?+", full: true, entries: currentEntries(2, 3), want: "+|_++", answered: true},
		{name: "a second copy", log: "+|+_+", entries: currentEntries(2, 2), want: "+|+_+"},
		{name: "an entry that a snapshot has replaced", log: "..|_+", entries: currentEntries(2, 2), want: "..|_+"},
		{name: "an entry that nothing vouches for", log: "+|__+", entries: currentEntries(2, 2), want: "+|__+"},
		{name: "a superseded entry contradicts nothing", log: "+|_+++++", entries: supersededEntries(2, 2), want: "+|_+++++"},
	} {
		r := newRepairRig(2, c.log)
		r.full, r.backup.unanswered, r.backup.askedAt = c.full, 2, r.now
		r.receive(3, Message{Kind: Entries, Entries: c.entries})
		if got := r.logSigns(); got != c.want || r.phase != Normal || (r.backup.unanswered < 2) != c.answered {
			t.Errorf("%s: %s with the log %s and %d unanswered requests", c.name, r.phase, got, r.backup.unanswered)
		}
	}
}

// The repaired chain leads to another entry than the applied one (D25).
func TestEntriesThatHaltAReplicaEndItsRepair(t *testing.T) {
	r := newRepairRig(1, "x|__+++")
	if got := r.receive(3, Message{Kind: Entries, Entries: currentEntries(2, 3)}); got != "" || r.phase != Halted {
		t.Errorf("%s, and sent %q", r.phase, got)
	}
}

// The journal also reports records that are no longer in the log.
func TestDamaged(t *testing.T) {
	for _, c := range []struct {
		entry []Entry
		want  string
	}{
		{currentEntries(3, 3), ".+|~"},
		{supersededEntries(3, 3), ".+|+"},
		{currentEntries(1, 1), ".+|+"},
	} {
		r := newRepairRig(2, ".+|+", 1)
		r.Damaged(c.entry[0].Op, c.entry[0].Checksum)
		if got := r.logSigns(); got != c.want || !r.Status().Damaged {
			t.Errorf("the log is %s, want %s and a damaged journal", got, c.want)
		}
	}
}

// The ops 3 to 5 are in an Output that was not taken yet. Whatever Reapply does, it must list each of them once.
func TestReapply(t *testing.T) {
	for _, c := range []struct {
		from Op
		want []Op
	}{
		{1, []Op{3, 4, 5}}, // the snapshot has it
		{2, []Op{2, 3, 4, 5}},
		{4, []Op{3, 4, 5}},
		{5, []Op{3, 4, 5}},
		{7, []Op{3, 4, 5}}, // not applied
	} {
		r := newRepairRig(2, "++|+++++", 1)
		r.learnCommit(5)
		r.Reapply(c.from)
		var got []Op
		for _, e := range r.Take().Apply {
			got = append(got, e.Op)
		}
		if !slices.Equal(got, c.want) || r.applied != 5 {
			t.Errorf("from %d: applies %v, up to %d", c.from, got, r.applied)
		}
	}
}

func TestReapplyWaitsForTheRepair(t *testing.T) {
	r := newRepairRig(2, "+~|")
	r.Reapply(2)
	if got := r.logSigns(); got != "+|~" {
		t.Errorf("the log is %s", got)
	}
}

// After a heal, the replica denies every entry that it lacks (D8).
func TestHealIfIntact(t *testing.T) {
	for _, c := range []struct {
		name, log, want string // there is a snapshot at op 2
		phase           Phase
		heals           bool
	}{
		{name: "intact", log: "++|++", want: "++|++", heals: true},
		{name: "the snapshot has the damaged ops", log: "~~|", want: "__|", heals: true},
		{name: "a damaged head", log: "++|+~", want: "++|+~"},
		{name: "an entry that may be superseded", log: "++|?+", want: "++|?+"},
		{name: "trimmed for a snapshot that is lost", log: "...+|", want: "...+|"},
		{name: "the end of the log is uncertain", log: "++|++", want: "++|++", phase: RecoveringHead},
	} {
		r := newRepairRig(2, c.log, 2)
		r.journalDamaged, r.phase = true, c.phase
		r.healIfIntact()
		if got := r.logSigns(); got != c.want || r.Status().Damaged == c.heals {
			t.Errorf("%s: the log is %s, damaged: %t", c.name, got, r.Status().Damaged)
		}
	}
}

func TestHeld(t *testing.T) {
	r := newRepairRig(2, ".+|+~-_w", 1)
	r.log.at(3).ticket = r.durable
	for op := Op(1); op <= 8; op++ {
		if h, ok := r.Held(op); ok != (op == 2 || op == 3) || ok && h != currentEntries(op, op)[0].Header {
			t.Errorf("op %d: %v, %t", op, h, ok)
		}
	}
}
